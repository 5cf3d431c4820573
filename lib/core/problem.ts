/**
 * Something that is wrong now. It never holds an age, a timer's name, a path of the state or an error's text. Only alerts
 * and the list of a whole cluster add why a member can't be reached.
 */
export interface Problem {
  /** Such as `diskFull`. A code keeps its meaning, and a minor version may add codes. */
  readonly code: string;
  /** `critical`: calls fail or data is at risk, so act now. `warning`: act if it lasts. */
  readonly severity: "critical" | "warning";
  /** The id of a member, the name of a pipe, job or schedule, or `cluster`. The code says which. */
  readonly subject: string;
  /** When it began, as far as the member knows, in ms since 1970; 0 if no member has said. */
  readonly sinceTime: number;
  /** One sentence that says what is wrong. Its wording may change in any version. */
  readonly message: string;
  /** What to do about it. */
  readonly nextStep: string;
  /** Only with `callsFailing`: the member still answers some calls, so it doesn't count for `clusterUnavailable`. */
  readonly isPartial?: true;
}

export const NO_PROBLEMS: readonly Problem[] = /* @__PURE__ */ Object.freeze([]);
