import type { EventStream } from "../stream.js";
import type { ProblemReporter } from "./reporter.js";
import type { Facts } from "./rule.js";

/** Tells the reporter of what the metrics show, but is a problem only if it lasts. Call the result after each turn. */
export function watchLasting(
  reporter: Pick<ProblemReporter, "raise" | "clear">,
  { fold }: Pick<EventStream, "fold">,
): () => void {
  let seen: Partial<Pick<Facts, "problems" | "versions">> = {};
  let leaderlessSince: number | undefined;
  return () => {
    const { problems, versions } = fold.current;
    if (problems === seen.problems && versions === seen.versions) return;
    seen = { problems, versions };

    const since = problems.find(({ code }) => code === "leaderUnknown" || code === "noLeader")?.sinceTime;
    if (since !== leaderlessSince) reporter.clear("noLeader");
    leaderlessSince = since;
    if (since !== undefined) reporter.raise("noLeader", {}, since);

    const older = membersToUpgrade(fold.current).join(", ");
    if (older === "") reporter.clear("migrationWaits", "upgrade");
    else reporter.raise("migrationWaits", { change: "upgrade", condition: `${older} to run the new release` });
  };
}

/** The members for which an upgrade waits. One that is down reports no version, although it may well have the newest. */
function membersToUpgrade({ versions, unreachable }: Facts): readonly string[] {
  return versions.heldBackBy.filter((id) => !Object.hasOwn(unreachable, id));
}
