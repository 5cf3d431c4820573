/**
 * What this version breaks on purpose. The key is the case, as the failed check prints it. The value is a text from the
 * item of CHANGELOG.md that gives the upgrade step. Empty this list when you add a release.
 */
export const BREAKS: Readonly<Record<string, string>> = {
  "option > SQLite > since": "`since`",
  "event > ChangeoverDelayed": "`ChangeoverDelayed`",
  "event > AppendRejected > reason > compacted": '`"compacted"`',
  "metric > changeoverDelay": "`changeoverDelay`",
  "program > docs/guides/following-changes.md:15": "`includeRefusals: true`",
  "warning > RXRAFT_CHANGEOVER_DELAYED": "`RXRAFT_CHANGEOVER_DELAYED`",
  "warning > RXRAFT_FORWARDED_HOST": "`RXRAFT_FORWARDED_HOST`",
  "warning > RXRAFT_SHARED_CLIENT": "`RXRAFT_SHARED_CLIENT`",
  "warning > RXRAFT_SNAPSHOT_SHORT": "`RXRAFT_SNAPSHOT_SHORT`",
  "warning > RXRAFT_SUSPICIOUS_SECRET": "`RXRAFT_SUSPICIOUS_SECRET`",
  "warning > RXRAFT_USER_IGNORED": "`RXRAFT_USER_IGNORED`",
};
