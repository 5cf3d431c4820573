import type { Rule } from "./rule.js";

export const PIPE_PROBLEMS = {} satisfies Record<string, Rule>;
