import type { Rule } from "./rule.js";

export const APPLICATION_PROBLEMS = {} satisfies Record<string, Rule>;
