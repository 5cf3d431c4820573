import { kindOfCopied } from "../../base/codec/plain-data.js";
import { childrenOf, containerKindOf } from "./children.js";
import { MAX_TEXT } from "./messages.js";

/** Writes the beginning of plain data for people, much like JSON. The result may be a little longer than `room`. */
export function preview(value: unknown, room = MAX_TEXT): string {
  const kind = containerKindOf(value) ?? kindOfCopied(value);
  if (typeof value === "string") return JSON.stringify(value.slice(0, room));
  if (kind === "date") return (value as Date).toISOString();
  if (kind === "bytes") return `bytes ${textOrHex((value as Uint8Array).subarray(0, room >>> 1))}`;
  if (kind !== "array" && kind !== "object") return String(value);
  let text = "";
  for (const [key, child] of childrenOf(value)) {
    if (text.length >= room) break;
    const label = kind === "array" ? "" : `${preview(key, room)}: `;
    text += `${text === "" ? "" : ", "}${label}${preview(child, room - text.length - 1)}`;
  }
  return kind === "array" ? `[${text}]` : `{${text}}`;
}

function textOrHex(bytes: Uint8Array): string {
  const text = new TextDecoder().decode(bytes, { stream: true }); // the last character may be cut
  if (!/(?![\r\n])[\p{Cc}\uFFFD]/u.test(text) && text !== "") return JSON.stringify(text);
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
