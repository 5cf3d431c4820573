import type { APPLICATION_PROBLEMS } from "../../../lib/events/problems/application-rules.js";
import type { Cases } from "./case.js";

export const APPLICATION_CASES = {} as Cases<typeof APPLICATION_PROBLEMS>;
