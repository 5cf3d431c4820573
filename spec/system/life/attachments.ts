import { post } from "../../sqlite/orders.js";
import type { Service } from "./service.js";

/** A row fills a page of SQLite. Its label is a number as a text, which depends on the version of SQLite. */
export const ATTACHMENTS = {
  table: "CREATE TABLE attachments (id INTEGER PRIMARY KEY, label TEXT, seen INTEGER DEFAULT 0, body BLOB);",
  transactions: `
    attach: ({ sql }, rows) => sql\`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < \${rows})
      INSERT INTO attachments (label, body) SELECT 1.1 * 3, zeroblob(3900) FROM n\`,
    detach: ({ sql }, rows) => sql\`DELETE FROM attachments WHERE id IN (SELECT id FROM attachments ORDER BY id LIMIT \${rows})\`,
    seeAll: ({ sql }) => sql\`UPDATE attachments SET seen = 1\`,`,
  // A call waits as long as it takes.
  routes: `
    app.post("/attachments", async ({ body, headers }) => {
      return await db.dispatch(body, { key: headers["idempotency-key"], timeoutMs: 600000 });
    });
    app.get("/attachments", () => db.read(
      (sql) => sql\`SELECT count(*) AS count, sum(seen) AS seen, min(label) AS least, max(label) AS most FROM attachments\`[0],
      { timeoutMs: 600000 },
    ));`,
};

type Action = readonly ["attach" | "detach", rows: number] | readonly ["seeAll"];

/** The table with which the operator fills the database of the orders. */
export class Attachments {
  /** How many rows the acknowledged calls have left. */
  count = 0;

  constructor(private readonly service: Service) {}

  /** @throws {Error} whose message has the code of the member's error. */
  async dispatch(action: Action, { member = "a", key }: { member?: string; key?: string } = {}): Promise<void> {
    const answer = await post(`${this.service.originOf(member)}/attachments`, action, key);
    if (answer.status !== 200) throw new Error(JSON.stringify(answer));
    if (action[0] !== "seeAll") this.count += action[0] === "attach" ? action[1] : -action[1];
  }

  /** Every member has the acknowledged rows, and none is seen. */
  async check(labels: { readonly least?: string; readonly most?: string } = {}): Promise<void> {
    for (const id of this.service.running.keys()) {
      const response = await fetch(`${this.service.originOf(id)}/attachments`);
      expect(await response.json()).toMatchObject({ count: this.count, seen: 0, ...labels });
    }
  }
}
