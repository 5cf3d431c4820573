import { duplexPair } from "node:stream";
import tls, { type SecureContextOptions } from "node:tls";
import { messageOf } from "../../../base/errors.js";

/**
 * Lets a certificate meet its own authorities in a handshake in memory, as the server and as the client. So OpenSSL
 * judges the chain, the dates and the key usage exactly as it will on the members.
 * @returns why the certificate was not accepted; null if it was.
 */
export function selfHandshake(context: SecureContextOptions): Promise<string | null> {
  const [serverEnd, clientEnd] = duplexPair();
  return new Promise<string | null>((resolve) => {
    // After a semicolon, Node.js advises the authorities of the system, which members never use.
    const failed = (error: unknown): void =>
      resolve(`ca does not accept cert as a server's: ${messageOf(error).split(";")[0]}`);
    const server = tls.createServer({ ...context, requestCert: true, rejectUnauthorized: false }, (socket) => {
      socket.on("error", failed);
      resolve(socket.authorized ? null : `ca does not accept cert as a client's: ${authorizationProblem(socket)}`);
    });
    server.on("tlsClientError", failed).emit("connection", serverEnd);
    const secureContext = tls.createSecureContext(context);
    const options = { secureContext, rejectUnauthorized: true, checkServerIdentity: () => undefined };
    tls.connect({ socket: clientEnd, ...options }).on("error", failed);
  }).finally(() => {
    serverEnd.destroy();
    clientEnd.destroy();
  });
}

export function authorizationProblem({ authorizationError }: tls.TLSSocket): string {
  return String(authorizationError).toLowerCase().replaceAll("_", " ");
}
