/**
 * For a test that provokes a process warning. Until the end of the block, the warnings whose code or message matches
 * are collected, and not printed. Any other warning still fails the test file.
 *
 *     using warnings = catchWarnings(/RXRAFT_STATES_DIFFER/);
 *     …
 *     expect(warnings).toHaveLength(1);
 */
export function catchWarnings(expected: RegExp): readonly string[] & Disposable {
  const { emitWarning } = process;
  const caught: string[] = [];
  process.emitWarning = (warning: string | Error, ...details: unknown[]) => {
    const { code = "Warning" } = (details[0] ?? {}) as NodeJS.EmitWarningOptions;
    const text = `${code}: ${String(warning)}`;
    if (expected.test(text)) caught.push(text);
    else Reflect.apply(emitWarning, process, [warning, ...details]);
  };
  return Object.assign(caught, { [Symbol.dispose]: () => void (process.emitWarning = emitWarning) });
}
