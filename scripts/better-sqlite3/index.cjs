module.exports = require(require("./chosen.cjs"));
