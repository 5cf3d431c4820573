// A clone installs both versions of the driver under other names, and this folder as `better-sqlite3`. So each process
// gets the right one, whichever Node.js has run `npm ci`. Version 13 comes compiled, but would crash Node.js 20.
module.exports = parseInt(process.versions.node) >= 22 ? "better-sqlite3-13" : "better-sqlite3-12";
