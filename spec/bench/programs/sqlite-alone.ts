// SQLite without rxraft. It has a node's settings, and each transaction is as large as a node's largest batch.
import { DatabaseFile } from "../../sqlite/example-0.1.0/file.js";
import { obey } from "../orders.js";
import { CALLERS, ROW_BYTES, ROWS_PER_COMMAND, rowsOfCommand, TABLE, usage } from "./sqlite-rows.js";

export type AloneOrders = typeof ORDERS;

const ORDERS = {
  async fill({ directory, bytes }: { directory: string; bytes: number }) {
    const file = await DatabaseFile.open(directory);
    const insert = file.db.exec(TABLE).prepare("INSERT INTO rows (data) VALUES (?)");
    const insertBatch = file.db.transaction(() => {
      for (let caller = 0; caller < CALLERS; caller += 1) for (const row of rowsOfCommand()) insert.run(row);
    });
    for (let done = 0; done < bytes; done += CALLERS * ROWS_PER_COMMAND * ROW_BYTES) insertBatch();
    await file.close();
    return usage();
  },
};

await obey(ORDERS);
