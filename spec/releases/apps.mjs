// The applications whose data the fixtures hold. The fixtures of earlier releases depend on them, so add, but never change.
import { createHash } from "node:crypto";
import { inspect } from "node:util";
import { msgpackCodec, openReplicated, withSessions } from "rxraft";

/** Counts the actions and chains them, so that a lost, doubled or reordered action changes the state. */
const ledger = {
  initial: { count: 0, chain: "", notes: {} },
  reducer(state, { note, value, refuse }) {
    if (refuse) throw new Error("refused on purpose");
    const chain = createHash("sha256")
      .update(state.chain + note + show(value))
      .digest("hex")
      .slice(0, 16);
    return { count: state.count + 1, chain, notes: note === "" ? state.notes : { ...state.notes, [note]: value } };
  },
  next: { note: "after the upgrade", value: 1 },
};

const sum = { initial: 0, reducer: (total, by) => total + by, next: 1 };

const bigEndianFloats = {
  encode: (value) => new Uint8Array(Float64Array.of(value).buffer).reverse(),
  decode: (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getFloat64(0),
};

/** `next` is the action that the check dispatches after it has opened a fixture. */
export const APPS = {
  ledger,
  floats: { ...sum, node: { commandCodec: bigEndianFloats } },
  patient: { ...sum, options: { sessions: { sessionTimeoutMs: 3_600_000 } } },
  blobs: {
    initial: {},
    reducer: (state, { name, hex }) => ({ ...state, [name]: hex === null ? null : Buffer.from(hex, "hex") }),
    next: { name: "later", hex: null },
  },
  versioned: { ...sum, options: { version: 3 } },
};

export function openStore(app, nodeOptions) {
  const { reducer, initial, options, node } = APPS[app];
  return openReplicated({ reducer, initial, ...options, node: { ...node, ...nodeOptions } });
}

/** A user's own state machine with sessions. The result of a command is the number of its ticket. */
export function tickets() {
  let sold = [];
  const machine = {
    apply: (batch) => batch.map(({ command }) => sold.push(command)),
    query: () => sold,
    snapshot() {
      const bytes = Buffer.from(JSON.stringify(sold));
      return (async function* () {
        yield bytes;
      })();
    },
    async restore(chunks) {
      const parts = [];
      for await (const chunk of chunks) parts.push(Buffer.from(chunk));
      sold = JSON.parse(Buffer.concat(parts).toString());
    },
    reset() {
      sold = [];
    },
  };
  return withSessions(machine, { resultCodec: msgpackCodec() });
}

/** A text that equal values share. Unlike JSON, it tells dates, bytes and bigints apart. */
export function show(value) {
  return inspect(value, {
    depth: null,
    sorted: true,
    breakLength: Infinity,
    compact: true,
    maxArrayLength: null,
    maxStringLength: null,
  });
}
