import type { Storage } from "./ports.js";

export function finalStateOf(storage: Storage): Storage["finalStateSlot"] {
  const slot = storage.finalStateSlot;
  return slot?.serves(storage) === true ? slot : undefined;
}

export function hasMethod(value: unknown, name: string): boolean {
  return typeof (value as Readonly<Record<string, unknown>> | null | undefined)?.[name] === "function";
}
