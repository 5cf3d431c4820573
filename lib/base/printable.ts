/** Keeps users' text from acting as anything but text, in terminals and in suggested commands. */

/** Control characters, line separators, and the characters that reorder the text around them. */
const INVISIBLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/**
 * Returns the text as one line that can't command a terminal. The escapes are those of JSON, so a line of JSON keeps
 * its meaning. Backslashes stay as they are, so a second call changes nothing.
 */
export function printable(text: string): string {
  return text.replace(
    INVISIBLE,
    (character) => SHORT_ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** Like `printable`, but keeps line feeds and tabs. */
export function printableLines(text: string): string {
  return text.replace(/[^\n\t]+/g, printable);
}

/** For a stack. Indents all lines but the first, so that none in a message can pass for an entry of the log. */
export function printableStack(text: string): string {
  return printableLines(text).replace(/\n(?! )/g, "\n  ");
}

/** Quotes an argument for a POSIX shell, unless all its characters are safe without quotes. */
export function shellWord(argument: string): string {
  return /^[\w@%+=:,./-]+$/.test(argument) ? argument : `'${printable(argument).replaceAll("'", `'\\''`)}'`;
}
