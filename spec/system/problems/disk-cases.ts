import type { DISK_PROBLEMS } from "../../../lib/events/problems/disk-rules.js";
import type { Cases } from "./case.js";

export const DISK_CASES = {} as Cases<typeof DISK_PROBLEMS>;
