import { connect, type RemoteStore } from "../../../lib/remote/client/index.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";

/** A row fills a page of SQLite. Its label is a number as a text, which depends on the version of SQLite. */
export const ATTACHMENTS = {
  table: "CREATE TABLE attachments (id INTEGER PRIMARY KEY, label TEXT, seen INTEGER DEFAULT 0, body BLOB);",
  transactions: `
    attach: ({ sql }, rows) => sql\`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < \${rows})
      INSERT INTO attachments (label, body) SELECT 1.1 * 3, zeroblob(3900) FROM n\`,
    detach: ({ sql }, rows) => sql\`DELETE FROM attachments WHERE id IN (SELECT id FROM attachments ORDER BY id LIMIT \${rows})\`,
    seeAll: ({ sql }) => sql\`UPDATE attachments SET seen = 1\`,`,
  query: `attachments: ({ sql }) =>
    sql\`SELECT count(*) AS count, sum(seen) AS seen, min(label) AS least, max(label) AS most FROM attachments\`[0],`,
};

type Action = readonly ["attach" | "detach", rows: number] | readonly ["seeAll"];
type Client = RemoteStore<undefined, Action, unknown, { attachments: () => object }>;

/** A call waits as long as it takes. */
const PATIENT = { timeoutMs: 600_000 };

/** The table with which the operator fills the database of the orders. */
export class Attachments {
  /** How many rows the acknowledged calls have left. */
  count = 0;

  constructor(
    private readonly service: Service,
    private readonly patience: Patience,
  ) {}

  async dispatch(action: Action, options: { readonly key?: string } = {}): Promise<void> {
    await using client = await this.#connect(this.service.url);
    await client.dispatch(action, { ...PATIENT, ...options });
    if (action[0] !== "seeAll") this.count += action[0] === "attach" ? action[1] : -action[1];
  }

  /** Every member has the acknowledged rows, and none is seen. */
  async check(labels: { readonly least?: string; readonly most?: string } = {}): Promise<void> {
    for (const id of this.service.running.keys()) {
      await using client = await this.#connect(this.service.originOf(id));
      expect(await client.query("attachments", undefined, PATIENT)).toMatchObject({
        count: this.count,
        seen: 0,
        ...labels,
      });
    }
  }

  #connect(origin: string): Promise<Client> {
    return this.patience.until(
      () => connect(`${origin}/store`, { token: "operator", state: false }) as Promise<Client>,
    );
  }
}
