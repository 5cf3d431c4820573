import type { FileHandle } from "node:fs/promises";
import type * as FileSystem from "node:fs/promises";

/** Says which call of the file system fails, and with which error. */
export interface Faults {
  /** The number of calls so far. */
  calls: number;
  /** The number of the call that fails; 0 for none. */
  failing: number;
  code: string;
  /** The name of the call that failed; null if none has failed yet. */
  failed: string | null;
  /** The highest number of bytes that one `write` accepts. */
  mostBytes: number;
}

/** The faults of the mocked module `node:fs/promises`. */
export const FAULTS: Faults = { calls: 0, failing: 0, code: "EIO", failed: null, mostBytes: Infinity };

const HANDLED = ["open", "rename", "rm", "readdir", "mkdir", "readFile", "access"] as const;
const OF_HANDLES: readonly (string | symbol)[] = ["writeFile", "sync", "read", "stat", "close"];
type Call = (...args: readonly unknown[]) => Promise<unknown>;

/** Counts a call. Returns an error if this call must fail. */
function counted(name: string, faults: Faults): Error | null {
  faults.calls++;
  if (faults.calls !== faults.failing) return null;
  faults.failed = name;
  return Object.assign(new Error(`${faults.code}: injected, ${name}`), { code: faults.code });
}

/**
 * Returns `node:fs/promises` with calls that can fail. A failed call has no effect, with two exceptions: a failed
 * `writeFile` writes half of the data, and a failed `close` closes the file.
 */
export function failingFileSystem(actual: typeof FileSystem, faults = FAULTS): typeof FileSystem {
  const call = async (name: string, args: readonly unknown[], perform: Call, half: Call | null): Promise<unknown> => {
    const failure = counted(name, faults);
    if (failure === null) return await perform(...args);
    if (half !== null) await half(...args);
    throw failure;
  };
  const wrapped = (handle: FileHandle): FileHandle =>
    new Proxy(handle, {
      get(target, key) {
        const value: unknown = Reflect.get(target, key);
        if (typeof value !== "function") return value;
        const perform: Call = (...args) => Reflect.apply(value, target, args) as Promise<unknown>;
        if (key === "write")
          return (bytes: Uint8Array, offset: number, length: number, position: number) =>
            call(key, [bytes, offset, Math.min(length, faults.mostBytes), position], perform, null);
        if (!OF_HANDLES.includes(key)) return perform;
        const halfOf: Call = (data) =>
          perform(
            typeof data === "string"
              ? data.slice(0, data.length / 2)
              : (data as Uint8Array).subarray(0, (data as Uint8Array).length / 2),
          );
        return (...args: readonly unknown[]) =>
          call(String(key), args, perform, key === "close" ? perform : key === "writeFile" ? halfOf : null);
      },
    });
  const failing = Object.fromEntries(
    HANDLED.map((name) => {
      const perform = actual[name] as Call;
      return [
        name,
        async (...args: readonly unknown[]) => {
          const result = await call(`${name} ${String(args[0]).replace(/.*\//, "")}`, args, perform, null);
          return name === "open" ? wrapped(result as FileHandle) : result;
        },
      ];
    }),
  );
  return { ...actual, ...failing };
}
