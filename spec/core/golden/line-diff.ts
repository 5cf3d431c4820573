/** The number of unchanged lines that are shown before and after a change. */
const CONTEXT_LINES = 3;

/** Returns the removed (`-`) and added (`+`) lines, with a few unchanged lines around them. */
export function lineDiff(before: string, after: string): string {
  const lines = changes(before.split("\n"), after.split("\n"));
  const isNear = (at: number): boolean =>
    lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some((line) => !line.startsWith(" "));
  const shown: string[] = [];
  lines.forEach((line, at) => {
    if (isNear(at)) shown.push(line);
    else if (shown[shown.length - 1] !== "  …") shown.push("  …");
  });
  return shown.join("\n");
}

/** Finds the changes with the longest common subsequence of the lines. */
function changes(before: readonly string[], after: readonly string[]): string[] {
  const common = Array.from({ length: before.length + 1 }, () => new Uint32Array(after.length + 1));
  const at = (i: number, j: number): number => common[i]?.[j] ?? 0;
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      const row = common[i];
      if (row !== undefined)
        row[j] = before[i] === after[j] ? at(i + 1, j + 1) + 1 : Math.max(at(i + 1, j), at(i, j + 1));
    }
  }
  const lines: string[] = [];
  for (let i = 0, j = 0; i < before.length || j < after.length;) {
    if (i < before.length && j < after.length && before[i] === after[j]) {
      lines.push(`  ${before[i] ?? ""}`);
      i += 1;
      j += 1;
    } else if (j >= after.length || (i < before.length && at(i + 1, j) >= at(i, j + 1))) {
      lines.push(`- ${before[i] ?? ""}`);
      i += 1;
    } else {
      lines.push(`+ ${after[j] ?? ""}`);
      j += 1;
    }
  }
  return lines;
}
