import { STOP_BEFORE_RELOAD } from "../../../../lib/base/development-advice.js";
import { Child } from "../../../support/child.js";
import { transpile, type Transpiled } from "../../../support/transpile.js";

const SCRIPT = "spec/node/transport/tcp/children/cluster-workers.ts";

describe("two workers of node:cluster with the same ports, as `pm2 -i 2` starts them", () => {
  let scripts: Transpiled;
  beforeAll(() => {
    scripts = transpile([SCRIPT]);
  });
  afterAll(() => scripts.dispose());

  it("S88 the second worker gets neither port, since a connection could reach the wrong worker", async () => {
    const { lines, stderr } = await Child.node(scripts.file(SCRIPT)).ended;
    expect({ lines, stderr }).toEqual({
      lines: [
        "raft: listens",
        "http: listens",
        `raft: can't listen on 127.0.0.1:<port>: the address is in use; stop the process that holds it, or choose another port. ${STOP_BEFORE_RELOAD}`,
        "http: listen EADDRINUSE: address already in use 127.0.0.1:<port>",
      ],
      stderr: "",
    });
  });
});
