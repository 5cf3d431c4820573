import { type Disturbance, DISTURBANCES } from "./disturbances.js";
import { describeRow } from "./table.js";

for (const [name, disturbance] of Object.entries<Disturbance>(DISTURBANCES))
  for (const delayMs of disturbance.momentsMs ?? [0])
    for (const host of ["process", "page"] as const)
      for (const hasState of [true, false])
        describeRow(delayMs === 0 ? name : `${name} ${delayMs} ms later`, disturbance, { host, hasState, delayMs });
