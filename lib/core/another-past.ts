import type { NodeId } from "./entry.js";
import { InvariantError } from "./invariant.js";

/** The leader's log contradicts entries that this server has committed. Only an operator can choose between the two. */
export class AnotherPastError extends InvariantError {
  constructor({ id, term }: { readonly id: NodeId; readonly term: number }, leader: NodeId, finding: string) {
    super(
      `${leader}, the leader of term ${term}, ${finding}: ` +
        "one of the two servers has lost data or belongs to another cluster. Members may have started from old copies of their directories. " +
        `Don't start this server again, and ${describeChoices(id, leader)}`,
    );
  }
}

/** The end of a sentence. */
export function describeChoices(id: NodeId, leader: string): string {
  return (
    "keep all data directories until you know which writes you need. " +
    `To keep those of ${id}, stop all members, run \`rxraft recover --lost-majority\` on ${id}, and start the others with empty directories. ` +
    `To keep those of ${leader}, move the directory of ${id} aside, and start it with an empty one. ` +
    `If a majority has stopped with this error, run \`rxraft recover --lost-majority\` on ${leader} first`
  );
}
