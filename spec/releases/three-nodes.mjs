import { call, FinalError, freePorts, request, scratch, sleep, until } from "./common.mjs";

export const IDS = ["a", "b", "c"];

export function othersOf(id) {
  return IDS.filter((other) => other !== id);
}

/** Three processes of any releases, with the routes of `opsHandler`. A subclass starts them in `launch(id, root)`. */
export class ThreeNodes {
  /** The latest process of each node. */
  runs = {};
  /** The Raft port and the HTTP port of each node. */
  ports = {};
  folder = scratch();

  async start(root) {
    for (const id of IDS) this.ports[id] ??= await freePorts(2);
    await Promise.all(IDS.map((id) => this.up(id, root)));
  }

  stop() {
    return Promise.all(IDS.map((id) => this.runs[id].stop()));
  }

  /** Starts a node, and waits until it is ready. */
  async up(id, root) {
    const run = this.launch(id, root);
    const ask = (how) => () => {
      if (run.isOver) throw new FinalError(`${id} has ended: ${run.err || run.out}`);
      return how(this.ports[id][1], "GET", "/readyz");
    };
    run.isLoading = true;
    await until(`${id} to answer`, ask(request));
    run.isLoading = false;
    await until(`${id} to be ready`, ask(call));
  }

  /** A writer's pause: 100 ms, or up to a second while a process starts. More writes would only slow its start down. */
  async pause() {
    let steps = 0;
    do await sleep(100);
    while (++steps < 10 && IDS.some((id) => this.runs[id].isLoading));
  }

  makeLeader(id) {
    return until(`${id} to lead`, async () => {
      const { leaderId, leadership } = await this.metricsOf(id);
      if (leaderId !== null && leaderId !== id) await this.send(leaderId, "POST", "/transfer", { to: id });
      return leadership?.established;
    });
  }

  /** Compares the members' states, and returns the verdict. */
  async compare() {
    return (await until("a comparison", async () => (await this.send("a", "POST", "/compare", {})).json.comparison))
      .verdict;
  }

  async metricsOf(id) {
    return (await this.send(id, "GET", "/metrics.json")).json;
  }

  send(id, method, route, body) {
    return call(this.ports[id][1], method, route, body);
  }

  urlOf(id) {
    return `http://127.0.0.1:${this.ports[id][1]}`;
  }
}
