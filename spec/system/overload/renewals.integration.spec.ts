import { long } from "../../support/long.js";
import { withMutant } from "../../support/mutated-module.js";
import { mutated } from "../mutants/find-failure.js";
import { CASES } from "./renewal-cases.js";

type Name = keyof typeof CASES;
type Edit = readonly [file: string, find: string, replace: string];

const SERVICE = "lib/store/coordination/coordination-service.ts";
const CALLS = "lib/node/engine/calls/client-calls.ts";
const PROPOSALS = "lib/node/engine/calls/proposals.ts";
const WILLS = "lib/store/sessions/wills.ts";

/** The mistakes that each case must notice. */
const MUTANTS: Record<Name, readonly Edit[]> = {
  "the leader and a follower confirm a renewal ahead of their queues, even if they are far behind": [
    [CALLS, "proposal.callers.endsAtCommit ? Infinity :", ""],
    [CALLS, "this.proposals.committed(now);", ""],
  ],
  "a late PUT gets no 200 from a member that has not applied the expiry": [
    ["lib/remote/member/service.ts", "hasDeadline = false", "hasDeadline = true"],
  ],
  "an answer after the holder's deadline revives nothing, even before any timer has fired": [
    ["lib/store/coordination/lock.ts", "this.check(); //", "//"],
  ],
  "a member that has applied a release says so ahead of its queue, also to a PUT": [
    [SERVICE, "if (this.tables.locks.find(step)?.token !==", "if (step.token !=="],
    [SERVICE, "(step.token ?? Infinity) <=", "hasDeadline && (step.token ?? Infinity) <="],
  ],
  "a member that has not applied the grant doesn't take the claim for ended": [
    [SERVICE, "<= this.machine.coordinationEvents.lastIndex", "< Infinity"],
  ],
  "a member that is installing a snapshot doesn't take the claim for ended": [
    [SERVICE, "<= this.machine.coordinationEvents.lastIndex", "<= this.index"],
  ],
  "a request with another token is not confirmed": [[SERVICE, "claim?.token !== token", "claim === undefined"]],
  "a request of another user is not confirmed": [[SERVICE, " || claim.user !== step.user", ""]],
  "a malformed renewal is not confirmed, and makes no other renewal void": [[SERVICE, "!isLockStep(step) || ", ""]],
  "a renewal waits to be applied if the application's own code sees the commands": [
    [SERVICE, " || this.isWrapped", ""],
  ],
  "a renewal waits to be applied until the wait after a recovery is over": [
    [SERVICE, " || !this.historyWait.isOver", ""],
  ],
  "a job leaves a member once a renewal has waited there for a minute": [[SERVICE, "> MAX_BEHIND_MS", "> Infinity"]],
  "a leader that is cut off confirms nothing, also after its entry has been overwritten": [
    [PROPOSALS, " || core.commitIndex < index + count - 1", ""],
    [PROPOSALS, " || core.termAt(index + count - 1) !== term", ""],
  ],
  "a database whose disk is too full to apply confirms no renewal, not even in the first second": [
    [SERVICE, " || this.lacksRoom()", ""],
    [CALLS, "if (this.blocked !== null) return", "if (this.blocked !== null && timeoutMs < Infinity) return"],
  ],
  "a client goes on renewing a will that is still in the queue": [
    [WILLS, "isKnown ? this.renewals : this.inquiries", "this.renewals"],
  ],
  "the wills of a member outlast its own import, which the others apply much sooner": [
    [WILLS, "index: this.ownRenewalIndex", "index: this.parts.table().activeIndexOf(id)"],
  ],
};

for (const name of Object.keys(CASES) as Name[])
  describe(name, () => {
    const mutants = MUTANTS[name].map(([file, find, replace]) => ({ file, find, edits: [[find, replace]] as const }));

    test("holds", async () => {
      for (const mutant of mutants) mutated(mutant); // throws if the source has changed
      await CASES[name]();
    });

    long(test.each(mutants))("fails after a change of $find", (mutant) =>
      withMutant(mutant, async () => {
        const { CASES: mistaken } = await import("./renewal-cases.js");
        await expect(mistaken[name]()).rejects.toHaveProperty("message", expect.stringMatching(/expect\(/));
      }),
    );
  });
