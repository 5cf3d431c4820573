import type * as Library from "../../../lib/index.js";

export interface NodeOptions {
  readonly id: string;
  readonly peers: Readonly<Record<string, string>>;
  readonly dataDir: string;
  readonly listen?: string;
  readonly isolate?: boolean;
  readonly secret?: string;
  readonly snapshotPolicy?: null;
  readonly compare?: false;
  readonly seed?: number;
}

interface Application {
  readonly node: Pick<Library.RaftNode<unknown, unknown>, "metrics" | "takeSnapshot" | "compactLog" | "stop"> & {
    read(query: undefined, options: Library.CallOptions): Promise<unknown>;
  };
  /** Returns the function that writes a value of this size. */
  readonly writer: (valueBytes: number) => (key: string) => Promise<unknown>;
}

interface Put<Value> {
  readonly type: "put";
  readonly key: string;
  readonly value: Value;
}

/** What a member runs. Each gets the library as an argument, because the benchmark can measure any build. */
export const APPLICATIONS = {
  dispatch: openSum,
  audited: openAudited,
  rows: openRows,
  propose: openMap,
  tables: openTables,
  records: openRecords,
};

/** A table has 1,000 records, which encode to this size. */
export const TABLE_BYTES = 100_000;
const RECORDS = 1_000;
const PAIRS_PER_CHUNK = 200;

/** A store whose reducer costs next to nothing. */
async function openSum({ openReplicated }: typeof Library, node: NodeOptions): Promise<Application> {
  return puttingInto(await openReplicated({ node, reducer: addLength, initial: 0 }));
}

/** The same store, with a subscriber that follows the chain of its transitions. */
async function openAudited({ openReplicated }: typeof Library, node: NodeOptions): Promise<Application> {
  const store = await openReplicated({ node, reducer: addLength, initial: 0 });
  let last: number | undefined = store.state.value;
  store.transitions.subscribe(({ index, before, after }) => {
    if (before !== last) throw new Error(`the chain of transitions is broken at ${index}`);
    last = after;
  });
  return puttingInto(store);
}

function addLength(sum: number, { value }: Put<string>): number {
  return sum + value.length;
}

/** A store that keeps each value in a `Table`. */
async function openRows({ openReplicated, Table }: typeof Library, node: NodeOptions): Promise<Application> {
  const initial = new Table<string>();
  const reducer = (rows: typeof initial, { key, value }: Put<string>): typeof initial => rows.with(key, value);
  return puttingInto(await openReplicated({ node, reducer, initial }));
}

function puttingInto(store: Pick<Application, "node"> & { dispatch(put: Put<string>): Promise<unknown> }): Application {
  return {
    node: store.node,
    writer(valueBytes) {
      const value = "v".repeat(valueBytes);
      return (key) => store.dispatch({ type: "put", key, value });
    },
  };
}

/** A node whose state machine is a `Map`. */
async function openMap({ msgpackCodec, openRaftNode }: typeof Library, options: NodeOptions): Promise<Application> {
  const node = await openRaftNode({ ...options, stateMachine: mapMachine(msgpackCodec()) });
  return {
    node,
    writer(valueBytes) {
      const value = new Uint8Array(valueBytes).fill("v".charCodeAt(0));
      return (key) => node.propose({ type: "put", key, value });
    },
  };
}

/** A store with a large state. A write of `TABLE_BYTES` adds a table; any other write is only counted. */
async function openTables({ openReplicated }: typeof Library, node: NodeOptions): Promise<Application> {
  const initial = { writes: 0, tables: [] as readonly unknown[] };
  const reducer = (state: typeof initial, bytes: number): typeof initial =>
    bytes === TABLE_BYTES
      ? { ...state, tables: [...state.tables, tableFrom(state.tables.length * RECORDS)] }
      : { ...state, writes: state.writes + 1 };
  const store = await openReplicated({ node, reducer, initial });
  return { node: store.node, writer: (bytes) => () => store.dispatch(bytes, { timeoutMs: 60_000 }) };
}

/** A store with a record for each key, in groups of 100. Each write replaces a record, so no check finds an old group. */
async function openRecords({ openReplicated }: typeof Library, node: NodeOptions): Promise<Application> {
  type Groups = Readonly<Record<string, readonly { readonly text: string; readonly writes: number }[]>>;
  const reducer = (groups: Groups, { key, value }: Put<string>): Groups => {
    const [name, at] = [key.slice(0, -2), Number(key.slice(-2))];
    const group = groups[name]?.slice() ?? Array.from({ length: 100 }, () => ({ text: "", writes: 0 }));
    group[at] = { text: value, writes: (group[at]?.writes ?? 0) + 1 };
    return { ...groups, [name]: group };
  };
  return puttingInto(await openReplicated({ node, reducer, initial: {} }));
}

export function tableFrom(firstId: number): object[] {
  return Array.from({ length: RECORDS }, (_, i) => ({ id: firstId + i, text: `${firstId + i}`.padEnd(84, ".") }));
}

function mapMachine(
  codec: Library.Codec<[string, Uint8Array][]>,
): Library.StateMachine<Put<Uint8Array>, undefined, undefined, number> {
  const map = new Map<string, Uint8Array>();
  async function* chunksOf(pairs: [string, Uint8Array][]): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < pairs.length; at += PAIRS_PER_CHUNK) {
      const bytes = codec.encode(pairs.slice(at, at + PAIRS_PER_CHUNK));
      yield new Uint8Array(Uint32Array.of(bytes.length).buffer);
      yield bytes;
    }
  }
  return {
    apply: (batch) => batch.map(({ command }) => void map.set(command.key, command.value)),
    query: () => map.size,
    snapshot: () => chunksOf([...map]),
    copiesState: true,
    async restore(chunks) {
      const parts: Buffer[] = [];
      for await (const chunk of chunks) parts.push(Buffer.from(chunk));
      for (let rest = Buffer.concat(parts); rest.length > 0; rest = rest.subarray(4 + rest.readUInt32LE()))
        for (const [key, value] of codec.decode(rest.subarray(4, 4 + rest.readUInt32LE()))) map.set(key, value);
    },
    reset: () => map.clear(),
  };
}
