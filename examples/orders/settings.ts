/** Reads this member's settings from the environment. examples/README.md lists the variables. */
const { ORDERS_ENV, NODE_ID: id = "solo", PEERS = `${id}=127.0.0.1:7501/8501`, RXRAFT_SECRET: secret } = process.env;
const isProduction = ORDERS_ENV === "production";
if (isProduction && !secret)
  throw new Error("set RXRAFT_SECRET in production, or anybody who reaches the Raft port can read and change all data");

export const node = {
  id,
  peers: PEERS.replace(/\/\d+(?=\s*(,|$))/g, "$&/raft"), // each HTTP port gets the path of opsHandler
  dataDir: process.env.DATA_DIR ?? `./data/orders-${id}`,
  secret,
  ...(isProduction && { founding: "manual" as const }), // beyond loopback, this is the default
} as const;

const own = node.peers.split(",").find((peer) => peer.trim().startsWith(`${id}=`));
const [, host, httpPort] = own?.match(/=(.+):\d+\/(\d+)\/raft\s*$/) ?? [];
if (host === undefined) throw new Error(`NODE_ID is ${id}, so PEERS must have ${id}=host:raftPort/httpPort`);
export const ownUrl = new URL(`http://${host}:${httpPort}`);
