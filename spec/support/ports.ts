import { randomInt } from "node:crypto";
import { createSocket, type Socket } from "node:dgram";
import { createServer } from "node:net";

/** Above the range of the command line's `findFree`, and above the ports that Linux gives to outgoing connections. */
const FIRST_PORT = 61_000;
const PORT_COUNT = 65_536 - FIRST_PORT;

const reservations: Socket[] = [];

/**
 * Returns TCP ports that no other test on this machine gets until `releasePorts`, even while nothing listens on them.
 * The reservation is a UDP socket with the same number: only one process can bind it, it leaves the TCP port free, and
 * it ends with its process.
 */
export async function reservePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  const start = randomInt(PORT_COUNT);
  for (let i = 0; ports.length < count; i += 1) {
    if (i === PORT_COUNT) throw new Error(`only ${ports.length} of ${count} ports are free`);
    const port = FIRST_PORT + ((start + i) % PORT_COUNT);
    // In this order, because the second step occupies the port for a moment.
    if ((await reserve(port)) && (await isUnused(port))) ports.push(port);
  }
  return ports;
}

export function releasePorts(): void {
  for (const socket of reservations.splice(0)) socket.close();
}

function reserve(port: number): Promise<boolean> {
  const socket = createSocket("udp4").unref();
  return new Promise((resolve) => {
    socket.once("error", () => socket.close(() => resolve(false)));
    socket.bind(port, "127.0.0.1", () => {
      reservations.push(socket);
      resolve(true);
    });
  });
}

function isUnused(port: number): Promise<boolean> {
  const server = createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}
