import { EXIT } from "../../../lib/cli/terminal.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Users } from "./users.js";

const FIRST_ROWS = 4_000_000;
/** No machine scans so many within a second. */
const MAX_ROWS = 512_000_000;

/**
 * The operator's correction takes longer than its `--timeout-s`, while the customers go on. No member gets it. With the
 * same key and more time, every member gets it once.
 */
export async function correctSlowly(service: Service, users: Users, patience: Patience): Promise<void> {
  // The scan grows until it is too slow for this machine.
  for (let rows = FIRST_ROWS; rows <= MAX_ROWS; rows *= 2) {
    const { id } = await users.customers.place();
    const scan = `WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${rows}) SELECT count(*) FROM n`;
    const update = `UPDATE orders SET note = coalesce(note, '') || (${scan}) WHERE id = '${id}'`;
    const command = ["sql", update, "--write", "--key", id];
    const notes = (): Promise<unknown[]> => notesOf(id, service, users);

    const { code } = await patience.until(async () => {
      const end = await service.attempt(...command, "--timeout-s", "1");
      if (end.code !== EXIT.ok) expect(end.stderr).toMatch(/(rolled back|--key).*--timeout-s/); // or it has not run
      return end;
    });
    await notes(); // waits for the member that is blocked
    await users.customers.place();
    const isRolledBack = (await notes()).every((note) => note === null);
    if (code !== EXIT.indeterminate) expect(isRolledBack).toBe(code === EXIT.failed);

    expect(await service.online(...command, "--timeout-s", "600")).toMatchObject({ outcome: "written", changes: 1 });
    expect(new Set(await notes())).toEqual(new Set([String(rows)]));
    if (isRolledBack) return;
  }
  throw new Error("even the slowest correction was logged after its time limit");
}

/** The note of an order on each member. */
function notesOf(id: string, service: Service, users: Users): Promise<unknown[]> {
  const noteOn = async (member: string): Promise<unknown> => {
    const order = (await users.ordersOf(member)).find((each) => each.id === id);
    return order !== undefined && "note" in order ? order.note : undefined;
  };
  return Promise.all([...service.running.keys()].map(noteOn));
}
