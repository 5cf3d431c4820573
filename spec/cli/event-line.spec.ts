import { eventLine, EventPrinter } from "../../lib/cli/event-line.js";
import { colourStyle, plainStyle } from "../../lib/cli/terminal.js";
import type { EventBodies, EventType, RaftEvent } from "../../lib/core/events.js";

describe("eventLine", () => {
  it("shows the time, the node, the kind, the term and the sentence", () => {
    expect(eventLine(event("PeerRecovered", { peer: "b" }), ["a"], plainStyle)).toBe(
      "12:00:01.234  a  PeerRecovered              term 3  b is reachable again",
    );
  });

  it("colours nodes and kinds without changing the text", () => {
    const line = eventLine(event("FatalErrorRaised", { operation: "x", error: "y" }), ["a", "b"], colourStyle);
    expect(line).toContain("\u001b[31mFatalErrorRaised");
    // eslint-disable-next-line no-control-regex -- colours are control characters
    expect(line.replace(/\u001b\[\d+m/g, "")).toBe(
      eventLine(event("FatalErrorRaised", { operation: "x", error: "y" }), ["a", "b"], plainStyle),
    );
  });

  it("aligns the names of nodes, also in notices", () => {
    const names = ["a", "node-2"];
    expect(eventLine(event("PeerRecovered", { peer: "b" }), names, plainStyle)).toContain(
      "12:00:01.234  a       PeerRecovered",
    );
    const lines: string[] = [];
    const terminal = { style: plainStyle, line: (text = "") => lines.push(text) };
    new EventPrinter(terminal, names, () => NOON).notice("node-2", "bad", "the process is gone");
    expect(lines).toEqual(["12:00:01.234  node-2  the process is gone"]);
  });
});

const NOON = new Date(2026, 0, 2, 12, 0, 1, 234).getTime();

function event(type: EventType, body: EventBodies[EventType]): RaftEvent {
  return { type, seq: 1, runId: "r", nodeId: "a", at: 5, wallTime: NOON, term: 3, ...body } as unknown as RaftEvent;
}

describe("EventPrinter", () => {
  const setup = (): { printed: string[]; printer: EventPrinter } => {
    const printed: string[] = [];
    return {
      printed,
      printer: new EventPrinter(
        { style: plainStyle, line: (text = "") => printed.push(text.slice(14)) },
        ["a", "b"],
        () => 5,
      ),
    };
  };
  const message = (nodeId: string, wallTime: number, leaderId: string): RaftEvent => ({
    ...event("NewLeader", { leaderId, previousLeaderId: null }),
    nodeId,
    wallTime,
    term: 1,
  });
  const line = (nodeId: string, leaderId: string): string =>
    `${nodeId}  ${"NewLeader".padEnd(25)}  term 1  ${leaderId} leads`;

  it("can hold events back, and then prints them in order of time", () => {
    const { printed, printer } = setup();
    printer.hold();
    printer.item("a", message("a", 3, "a"));
    printer.item("a", message("a", 9, "b"));
    printer.item("b", message("b", 4, "a"));
    expect(printed).toEqual([]);
    printer.release();
    expect(printed).toEqual([line("a", "a"), line("b", "a"), line("a", "b")]);
  });

  it("otherwise prints each event at once", () => {
    const { printed, printer } = setup();
    printer.item("b", message("b", 9, "a"));
    printer.notice("a", "bad", "the process was ended by SIGKILL");
    expect(printed).toEqual([line("b", "a"), "a  the process was ended by SIGKILL"]);
  });

  it("prints the numbers of missed events", () => {
    const { printed, printer } = setup();
    printer.item("b", { type: "EventsMissed", from: 4, to: 9 });
    expect(printed).toEqual(["b  events 4–9 are missing, because the node has dropped them"]);
  });
});
