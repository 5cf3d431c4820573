import type { NodeId } from "../../core/entry.js";

/** The server has rejected the request. Lost connections and internal server errors are plain `Error`s instead. */
export class Refusal extends Error {
  constructor(
    message: string,
    readonly status: number,
    /** The node to ask instead, if the request needs the leader. */
    readonly leader?: NodeId,
  ) {
    super(message);
  }
}

/** The watch has no token to send. With a `cause`, the message is that of the user's function, and so may quote a credential. */
export class TokenError extends Error {}

/** True if the server does not accept the client's credentials. */
export function isDenial(error: unknown): error is Refusal {
  return error instanceof Refusal && (error.status === 401 || error.status === 403);
}
