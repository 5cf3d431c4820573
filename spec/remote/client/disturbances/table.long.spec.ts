import { STALE_QUERY } from "./abilities.js";
import { DISTURBANCES } from "./disturbances.js";
import { describeRow } from "./table.js";

for (const name of Object.keys(DISTURBANCES) as (keyof typeof DISTURBANCES)[])
  for (const host of ["process", "page"] as const) {
    for (const hasState of [true, false]) describeRow(name, host, hasState);
    describeRow(name, host, false, STALE_QUERY);
  }
