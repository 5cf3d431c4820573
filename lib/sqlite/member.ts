import type { Host } from "../store/sessions/hosting.js";
import type { SqliteMachine } from "./machine.js";
import type { MemberProgram } from "./base/program.js";

export interface MemberParts {
  readonly host: Host;
  readonly machine: SqliteMachine;
  readonly program: MemberProgram;
  readonly maxPendingBytes: number;
}

export function refusalOf(version: number, refusal: string): string {
  return `migration ${version} has changed nothing: ${refusal}. Correct it and restart the members, or correct the data and call migrate(${version})`;
}
