/// <reference lib="dom" />
/** The page of server.ts: the newest orders and who is online, both live. */
import { connect, type StoreOf } from "rxraft/client";
import type { Order } from "./schema.ts";
import type { handler } from "./server.ts";

const find = (selector: string) => document.querySelector(selector) as HTMLElement;
const showProblem = (error: unknown) => find("[role=alert]").replaceChildren(String(error));
addEventListener("error", ({ error }) => showProblem(error));

const user = new URLSearchParams(location.search).get("user") ?? "ada";
const store: StoreOf<typeof handler> = await connect("/store", { token: user, state: false, presence: ["arrive"] });

find("#user").replaceChildren(`You are ${user}`);
store.connection.subscribe({
  next: (now) => find("[role=status]").replaceChildren(now === "live" ? "Live" : "Reconnecting…"),
  error: showProblem,
});
store.follow("newest").subscribe({
  next: (orders) => find("tbody").replaceChildren(...orders.map(rowOf)),
  error: showProblem,
});
store.follow("online").subscribe({
  next: (tabs) => find("#online").replaceChildren(`Online: ${tabs.map(({ user }) => user).join(", ")}`),
  error: showProblem,
});

// A draft keeps its key until it is edited. So it is ordered once, however often the user submits it.
const input = find("input") as HTMLInputElement;
const newKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");
let draftKey = newKey();
input.oninput = () => (draftKey = newKey());
find("form").onsubmit = (event) => {
  event.preventDefault();
  showProblem("");
  const key = draftKey;
  store.dispatch(["place", input.value], { key }).then(() => {
    if (key === draftKey) input.value = "";
  }, showProblem);
};
find("form").hidden = false;

function rowOf({ id, number, item, status, placedAt, user: owner }: Order): HTMLElement {
  const hidden = status !== "unpaid" || owner !== user;
  const button = (textContent: string, transaction: "pay" | "cancel") => {
    const onclick = () => store.dispatch([transaction, id]).catch(showProblem);
    return Object.assign(document.createElement("button"), { textContent, onclick, hidden });
  };
  const time = new Date(placedAt).toLocaleTimeString();
  const row = Object.assign(document.createElement("tr"), { className: status });
  for (const content of [item, `No. ${number}`, owner, time, status, button("Pay", "pay"), button("Cancel", "cancel")])
    row.insertCell().append(content);
  return row;
}
