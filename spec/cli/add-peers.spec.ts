import { newcomers, peerOf, readdressed } from "../../lib/cli/add-peers.js";
import { configurationOf } from "../../lib/core/configuration.js";
import { initialMetrics } from "../../lib/events/metrics.js";
import { configurationReport, membersReport } from "../../lib/ops/http/member-report.js";

const report = membersReport(initialMetrics("a", "run"));
const at = (address: string, http: string) => ({ address, metadata: { http } });
const three = configurationReport(1, {
  ...configurationOf({ a: "a:1", b: "b:1", c: "c:1" }),
  nodes: { a: { address: "a:1", priority: 2, metadata: { zone: "x" } }, b: at("b:1", "b:2"), c: { address: "c:1" } },
});

describe("member add without addresses", () => {
  it("names the long form if the member lists no such peer, or has no address to connect to", () => {
    expect(() => peerOf({ ...report, peers: {} }, "constructor")).toThrow(/\(none\).*<host:port>/);
    expect(() => peerOf({ ...report, peers: { b: "0.0.0.0:1" } }, "b")).toThrow(/nobody can connect.*<host:port>/);
  });

  it("fills in missing HTTP addresses, but lets no stale list move a member of a larger cluster", () => {
    const peers = { a: at("a:1", "a:2"), b: at("b:1", "old:2"), c: at("old:1", "old:2") };
    expect(readdressed({ ...report, peers }, three)).toEqual({
      a: { address: "a:1", priority: 2, autoPromote: false, metadata: { zone: "x", http: "a:2" } },
    });
    expect(() => newcomers({ c: peers.c }, three)).toThrow("c is a member already, at c:1");
  });

  it.each(["127.0.0.1:1", "localhost:1", "[::1]:1", "0.0.0.0:1"])("moves a sole member away from %s", (address) => {
    const alone = configurationReport(1, configurationOf({ a: address }));
    expect(readdressed({ ...report, peers: { a: "a:1" } }, alone)).toMatchObject({ a: { address: "a:1" } });
  });

  it("lets no stale list undo the move of a sole member", () => {
    const alone = configurationReport(1, configurationOf({ a: "new:1" }));
    expect(() => readdressed({ ...report, peers: { a: "old:1" } }, alone)).toThrow(
      /has a at new:1.*member set-address a old:1/,
    );
  });

  it("keeps the address of a sole member that listens on all interfaces", () => {
    const alone = configurationReport(1, configurationOf({ a: "a:1" }));
    expect(readdressed({ ...report, peers: { a: "0.0.0.0:1" } }, alone)).toEqual({});
  });
});
