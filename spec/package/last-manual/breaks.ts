/**
 * What this version breaks on purpose. The key is the case, as the failed check prints it. The value is a text from the
 * item of CHANGELOG.md that gives the upgrade step. Empty this list when you add a release.
 */
export const BREAKS: Readonly<Record<string, string>> = {};
