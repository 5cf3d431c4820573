// Five clients with default options, each with the URLs of all members.
import { connect } from "rxraft/client";
import { obey } from "../orders.js";
import { writerOrders } from "./overload-calls.js";

export type OverloadClientOrders = typeof ORDERS;

const urls = JSON.parse(process.argv[2] ?? "") as string[];
const clients = await Promise.all(
  Array.from({ length: 5 }, (_, at) => connect(urls, { state: false, token: `user${at}` })),
);
const ORDERS = writerOrders("client", async (id, caller) => clients[caller % clients.length]?.dispatch(["sell", id]));

await obey(ORDERS);
