import { firstValueFrom } from "rxjs";
import { eventsOf, tailEvents } from "../../lib/cli/event-tail.js";
import { HttpService } from "../../lib/cli/kv-service/http.js";
import { FakeKvNode } from "../support/fake-kv-node.js";
import { eventually } from "../support/eventually.js";

describe("tailEvents", () => {
  it("follows a node through a lost connection and a restart, without gaps and duplicates", async () => {
    let node = new FakeKvNode();
    const emit = (count: number): void => {
      for (let i = 0; i < count; i += 1) node.emit("LeaseChanged", { valid: true });
    };
    let service = new HttpService(node);
    const { port } = await service.listen("127.0.0.1", 0);
    emit(3);
    const ids: string[] = [];
    const tail = tailEvents(`http://127.0.0.1:${port}`, "since=start").subscribe((item) =>
      ids.push(item.type === "EventsMissed" ? "missed" : `${item.runId}:${item.seq}`),
    );
    await eventually(() => ids.length === 3);

    await service.close(1000);
    const again = new HttpService(node); // exists before the next events, so that it can send them later
    emit(2);
    await again.listen("127.0.0.1", port);
    await eventually(() => ids.length === 5);

    await again.close(1000);
    node = new FakeKvNode("a", "run-2");
    service = new HttpService(node);
    emit(2);
    await service.listen("127.0.0.1", port);
    await eventually(() => ids.length === 7);
    tail.unsubscribe();
    await service.close(1000);
    expect(ids).toEqual(["run-1:1", "run-1:2", "run-1:3", "run-1:4", "run-1:5", "run-2:1", "run-2:2"]);
  });

  it("connects again after the server has refused the stream", async () => {
    const node = new FakeKvNode();
    const service = new HttpService(node, { limits: { maxEventStreams: 1 } });
    const { port } = await service.listen("127.0.0.1", 0);
    const url = `http://127.0.0.1:${port}`;
    const first = tailEvents(url, "since=start").subscribe();
    await eventually(() => service.load.eventStreams === 1);
    const second = firstValueFrom(tailEvents(url, "since=start"));
    await expect(firstValueFrom(eventsOf(url, "", "", {}))).rejects.toThrow("1 event streams are already open");
    first.unsubscribe();
    node.emit("LeaseChanged", { valid: true });
    expect(await second).toMatchObject({ type: "LeaseChanged", seq: 1 });
    await service.close(1000);
  });
});
