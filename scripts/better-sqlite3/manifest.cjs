// rxraft reads the version before it loads the driver.
module.exports = require(`${require("./chosen.cjs")}/package.json`);
