import type { Transport } from "../../base/ports.js";
import type { RaftCore } from "../../core/raft.js";
import type { NodeContext } from "./context.js";

/**
 * Every message needs a `MessageHeader`, which identifies the sender's cluster. The core adds the header to its own
 * messages. This wrapper adds it to the shell's messages: forwarded calls, snapshot chunks and their replies.
 */
export function addressedTransport(transport: Transport, core: RaftCore): NodeContext["transport"] {
  return {
    send: (to, message) => transport.send(to, core.address(to, message)),
    maxPayloadBytes: transport.maxPayloadBytes ?? Infinity,
    socketAddresses: transport.socketAddresses,
    hasInbound: (peer) => transport.hasInbound?.(peer) === true,
    hasOnlyInbound: (peer) => transport.hasOnlyInbound?.(peer) === true,
    flush: () => transport.flush(),
  };
}
