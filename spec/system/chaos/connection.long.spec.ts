import { spawnSync } from "node:child_process";
import { pathToFileURL } from "node:url";
import { transpile } from "../../support/transpile.js";

const SOURCE = "spec/system/chaos/connection.ts";
/** Ends a process that would never exit. */
const HANG_MS = 60_000;

test("a process exits after it has reset a connection whose socket was closing", () => {
  const program = `
    import { once } from "node:events";
    import { connect, createServer } from "node:net";
    import { Connection, OPEN } from "${pathToFileURL(transpile([SOURCE]).file(SOURCE)).href}";

    const listening = async (server) => (await once(server.listen(0, "127.0.0.1"), "listening"), server);
    const [member, proxy] = [await listening(createServer()), await listening(createServer())];
    const peer = connect(proxy.address().port, "127.0.0.1").on("error", () => {}).resume();
    const [socket] = await once(proxy, "connection");
    const [port, none] = [member.address().port, new Uint8Array()];
    const link = { there: OPEN, back: OPEN, random: Math.random, onClosed() {} };
    const connection = new Connection(socket, { from: "a", port, greeting: none, rest: none, ...link });
    const [accepted] = await once(member, "connection");
    accepted.on("error", () => {}).resume();

    socket.end();
    await new Promise((resolve) => process.nextTick(resolve));
    console.log("closing:", socket.writableEnded && !socket.writableFinished);
    connection.reset();
    proxy.close();
    member.close();`;
  const options = { encoding: "utf8", timeout: HANG_MS, killSignal: "SIGKILL" } as const;
  const ended = spawnSync(process.execPath, ["--input-type=module", "--eval", program], options);
  expect(ended).toMatchObject({ stdout: "closing: true\n", stderr: "", status: 0 });
});
