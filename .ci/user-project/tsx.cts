const { checkService } = require("./service.cjs");

import("rxraft").then(checkService).then(console.log);
