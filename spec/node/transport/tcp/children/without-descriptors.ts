import { closeSync, openSync, readFileSync } from "node:fs";
import { connect } from "node:net";
import { devNull } from "node:os";
import { filter, firstValueFrom } from "rxjs";
import { TcpTransport, type TlsOptions } from "../../../../../lib/node/transport/tcp.js";
import { Authority } from "../../../../support/certificates.js";

// Two transports dial, accept and read their certificates while the process has no free file descriptor.

const authority = new Authority("the cluster");
const [a, b] = [await start("a"), await start("b")];
const { stdout } = process; // opens the stream while descriptors are free
const held = takeAllDescriptors();

const failure = firstValueFrom(b.connections);
b.setPeers(new Map([["a", a.address ?? ""]]));
stdout.write(`${(await failure).error}\n`);

for (const descriptor of held.splice(0, 1)) closeSync(descriptor); // enough to connect, but not to accept
const socket = connect(Number(a.address?.split(":")[1]), "127.0.0.1");
await new Promise((resolve) => socket.on("error", resolve).on("close", resolve));
stdout.write("not accepted\n");

for (const descriptor of held) closeSync(descriptor);
await firstValueFrom(b.connections.pipe(filter(({ up }) => up)));
stdout.write("connected\n");
await Promise.all([a.stop(), b.stop()]);

async function start(nodeId: string): Promise<TcpTransport> {
  const credentials = authority.node("test", nodeId);
  const tls = (): TlsOptions => {
    readFileSync(devNull); // fails like the read of a certificate
    return credentials;
  };
  const options = { listen: "127.0.0.1:0", handshakeTimeoutMs: 3_600_000 };
  const transport = new TcpTransport(process.argv[2] === "TLS" ? { ...options, tls } : options);
  await transport.start({ clusterId: "test", nodeId });
  return transport;
}

function takeAllDescriptors(): number[] {
  const descriptors: number[] = [];
  try {
    for (;;) descriptors.push(openSync(devNull, "r"));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "EMFILE") throw error;
    return descriptors;
  }
}
