import { withLabel } from "../../base/busy-notice.js";
import type { Clock } from "../../base/ports.js";
import { NO_CALLERS, Proposal } from "../engine/calls/proposal.js";
import type { SharedCells } from "./shared-cells.js";

const CHECK_MS = 400;
/** Work that lasts longer may never end, so it gets no more notices. */
const MAX_WORK_MS = 600_000;

/**
 * Proposes a notice whenever two checks in a row find the application at the same work. See `BusyNotices`.
 * @returns a function that ends the checks.
 */
export function watchBusyApplication(
  notice: Uint8Array,
  cells: SharedCells,
  clock: Clock,
  submit: (proposal: Proposal) => void,
): () => void {
  let seen = { number: 0, since: 0 };
  const check = (): void => {
    cancel = clock.schedule(CHECK_MS, check);
    const [{ work }, now] = [cells, clock.now()];
    if (work === null) return;
    if (work.number !== seen.number) seen = { number: work.number, since: now };
    else if (now - seen.since < MAX_WORK_MS) {
      const proposal = new Proposal(NO_CALLERS, [withLabel(notice, work.label)], now, CHECK_MS);
      proposal.commitTimeoutMs = MAX_WORK_MS; // this node applies it only after the work
      submit(proposal);
    }
  };
  let cancel = clock.schedule(CHECK_MS, check);
  return () => cancel();
}
