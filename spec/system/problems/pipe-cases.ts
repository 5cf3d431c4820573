import type { PIPE_PROBLEMS } from "../../../lib/events/problems/pipe-rules.js";
import type { Cases } from "./case.js";

export const PIPE_CASES = {} as Cases<typeof PIPE_PROBLEMS>;
