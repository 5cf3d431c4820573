import { Subject } from "rxjs";
import { createRaftNode, MemoryNetwork, MemoryStorage, ofType, type RaftEvent } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { ListMachine } from "../support/list-machine.js";
import { recorded } from "../support/recorded.js";
import { catchWarnings } from "../support/warnings.js";

const SUM = { ids: ["a"], initial: 0, reducer: (sum: number, add: number) => sum + add };
const WARNING = expect.stringContaining("reporter: (event) => subject.next(event)");

describe("a reporter that is a Subject", () => {
  it("is warned of by the next node, once an earlier one has ended it", async () => {
    using warnings = catchWarnings(/RXRAFT_REPORTER_ENDED/);
    await using cluster = await openTestStores({ ...SUM, node: { reporter: new Subject<RaftEvent>() } });
    expect([...warnings]).toEqual([]);
    await cluster.restart("a");
    expect([...warnings]).toEqual([WARNING]);
  });

  it("is warned of after an error too, and the node's events have that warning", async () => {
    using warnings = catchWarnings(/RXRAFT_REPORTER_ENDED/);
    const reporter = new Subject<RaftEvent>();
    reporter.error(new Error("the port is in use"));
    const node = createRaftNode({ ...alone(), reporter });
    const { notes } = recorded(node.events.pipe(ofType("WarningRaised")));
    await node.start();
    await node.stop();
    expect([[...warnings], notes]).toMatchObject([[WARNING], [{ code: "RXRAFT_REPORTER_ENDED" }, "complete"]]);
  });

  it("gets the events of every run through the function that the warning shows", async () => {
    const subject = new Subject<RaftEvent>();
    const { notes } = recorded(subject.pipe(ofType("NodeStarted")));
    await using cluster = await openTestStores({ ...SUM, node: { reporter: (event) => subject.next(event) } });
    await cluster.restart("a");
    expect(notes).toHaveLength(2);
  });
});

function alone() {
  const adapters = { storage: new MemoryStorage(), transport: new MemoryNetwork().transport() };
  return { id: "a", peers: { a: "a:1" }, stateMachine: new ListMachine(), ...adapters };
}
