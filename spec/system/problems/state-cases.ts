import type { STATE_PROBLEMS } from "../../../lib/events/problems/state-rules.js";
import type { Cases } from "./case.js";

export const STATE_CASES = {} as Cases<typeof STATE_PROBLEMS>;
