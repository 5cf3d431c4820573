import { isBarred } from "../verdict.js";
import { type Rule, whileUnfit } from "./rule.js";

export const STATE_PROBLEMS = {
  outdated: {
    severity: "critical",
    subject: "node",
    title: "A member needs a newer version",
    message: "<node> has stopped applying, because it needs a newer version.",
    nextStep: "Restart it with the release of your program, or of rxraft, that the other members run.",
    about: "The event `ApplyingStopped` names the version. It lasts until the member stops.",
    find: (m) => m.isOutdated || m.unfitReason === "outdated",
    unready: whileUnfit,
    blocksCalls: true,
  },
  suspended: {
    severity: "critical",
    subject: "node",
    title: "A member is suspended",
    message: "<node> serves nothing, because its state is not the one that the members have agreed on.",
    nextStep: "Start it with the code that the other members run.",
    about: "See [The members' states differ](../operations/troubleshooting.md#the-members-states-differ).",
    find: isBarred,
    unready: whileUnfit,
    blocksCalls: true,
  },
  statesDiffer: {
    severity: "critical",
    subject: "cluster",
    title: "The states differ",
    message: "The members' states differ, so clients may get wrong answers.",
    nextStep: "Run `rxraft compare`, which shows where.",
    about: "See [The members' states differ](../operations/troubleshooting.md#the-members-states-differ).",
    find: (m) => m.comparison?.verdict === "differ",
  },
} satisfies Record<string, Rule>;
