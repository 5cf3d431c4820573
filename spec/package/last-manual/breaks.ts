/**
 * What this version breaks on purpose. The key is the case, as the failed check prints it. The value is a text from the
 * item of CHANGELOG.md that gives the upgrade step. Empty this list when you add a release.
 */
export const BREAKS: Readonly<Record<string, string>> = {
  "warning > RXRAFT_ALERTS_NEED_METRICS": "`RXRAFT_ALERTS_NEED_METRICS` is removed",
  "warning > RXRAFT_REPORTER_ENDED": "`RXRAFT_REPORTER_ENDED` is removed",
};
