/**
 * Feature flags with Fastify. Start it three times, with the NODE_ID a, b and c, and open the pages of two processes.
 * A change on one page shows on the other page at once. Put your own login in front of `PUT /flags`.
 *
 *   NODE_ID=a node examples/feature-flags.ts
 *   curl -X PUT http://127.0.0.1:8401/flags/dark-mode --json '{"isOn":true}'
 *   curl http://127.0.0.1:8401/raft/readyz
 *
 * With RXRAFT_TOKEN set, http://127.0.0.1:8401/raft has the dashboard, and the `rxraft` command works against it.
 *
 * Prints:
 *   the flags are at http://…
 */
import Fastify from "fastify";
import { fromEvent, of, throttle } from "rxjs";
import { openReplicated, ProposalIndeterminateError, RaftError } from "rxraft";
import { bearerTokens, opsHandler } from "rxraft/ops";

const peers = {
  a: { address: "127.0.0.1:7401", metadata: { http: "http://127.0.0.1:8401/raft" } },
  b: { address: "127.0.0.1:7402", metadata: { http: "http://127.0.0.1:8402/raft" } },
  c: { address: "127.0.0.1:7403", metadata: { http: "http://127.0.0.1:8403/raft" } },
};
const id = (process.env.NODE_ID ?? "a") as keyof typeof peers;

const initial: Record<string, boolean> = { "dark-mode": false, "new-checkout": false, "search-suggestions": true };
const store = await openReplicated({
  node: { id, peers, clusterId: "flags", dataDir: `./data/flags-${id}` },
  reducer: (flags, { name, isOn }: { name: string; isOn: boolean }) => ({ ...flags, [name]: isOn }),
  initial,
});

const app = Fastify({ forceCloseConnections: true }); // event streams never end by themselves
app.addHook("onClose", () => store.stop());

const token = process.env.RXRAFT_TOKEN;
const ops = opsHandler(store, { basePath: "/raft", ...(token && { authorize: bearerTokens({ admin: token }) }) });
app.all("/raft", ops).all("/raft/*", ops);

const schema = {
  params: { type: "object", properties: { name: { enum: Object.keys(initial) } } },
  body: { type: "object", required: ["isOn"], properties: { isOn: { type: "boolean" } } },
};
app.put<{ Params: { name: string }; Body: { isOn: boolean } }>("/flags/:name", { schema }, async (request, reply) => {
  try {
    await store.dispatch({ name: request.params.name, isOn: request.body.isOn });
    return store.state.value;
  } catch (error) {
    if (error instanceof RaftError) reply.code(error instanceof ProposalIndeterminateError ? 504 : 503);
    throw error;
  }
});

// Each event has all flags, so a client that reconnects has missed nothing.
app.get("/flags/events", (_request, reply) => {
  const response = reply
    .hijack()
    .raw.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-store" });
  // While the client has not read the last event, only the newest flags wait for it. So the memory can't fill up.
  const drained = () => (response.writableNeedDrain ? fromEvent(response, "drain") : of(null));
  const subscription = store.state.pipe(throttle(drained, { leading: true, trailing: true })).subscribe({
    next: (flags) => response.write(`data: ${JSON.stringify(flags)}\n\n`),
    error: () => response.end(),
    complete: () => response.end(),
  });
  response.on("close", () => subscription.unsubscribe());
});

const page = `<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<title>Feature flags</title>
<style>
  body { font: 1.1rem system-ui, sans-serif; max-width: 28rem; margin: 3rem auto; padding: 0 1rem }
  label { display: flex; justify-content: space-between; padding: 0.8rem 0; border-top: 1px solid #ccc }
  input { width: 1.2rem; height: 1.2rem }
</style>
<h1>Feature flags</h1>
<p role="status">Connecting…</p>
<form>${Object.keys(initial)
  .map((name) => `<label>${name} <input type="checkbox" name="${name}"></label>`)
  .join("")}</form>
<script type="module">
  const form = document.querySelector("form");
  const show = (text) => (document.querySelector("p").textContent = text);
  const events = new EventSource("/flags/events");
  events.onerror = () => show("Node ${id} does not answer. Reconnecting…");
  events.onmessage = ({ data }) => {
    show("Following node ${id}");
    for (const [name, isOn] of Object.entries(JSON.parse(data))) form.elements[name].checked = isOn;
  };
  form.onchange = async ({ target }) => {
    const body = JSON.stringify({ isOn: target.checked });
    target.checked = !target.checked; // the box changes when the cluster has agreed
    try {
      const headers = { "content-type": "application/json" };
      const response = await fetch("/flags/" + target.name, { method: "PUT", headers, body });
      if (!response.ok) show((await response.json()).message);
    } catch (error) {
      show(error.message);
    }
  };
</script>`;
app.get("/", (_request, reply) => reply.type("text/html; charset=utf-8").send(page));

process.on("SIGTERM", () => void app.close());
const { hostname, port } = new URL(peers[id].metadata.http);
console.log(`the flags are at ${await app.listen({ host: hostname, port: Number(port) })}`);
