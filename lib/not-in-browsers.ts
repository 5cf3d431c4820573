import { ConfigError } from "./base/errors.js";

// A bundler for browsers uses this file in place of the files that need Node.js. See "browser" in package.json.

function refuse(): never {
  const allowed =
    "Node.js, because browsers have no files and no TCP; in a browser, pass a MemoryStorage and the transport of a MemoryNetwork instead of dataDir";
  throw new ConfigError([{ option: "the platform", value: "browser", allowed }]);
}

export {
  refuse as tcpSettings,
  refuse as FileStorage,
  refuse as createIsolatedNode,
  refuse as migrateDirectory,
  refuse as openIfOld,
  refuse as TcpTransport,
  refuse as userPath,
  refuse as addressProblems,
};
