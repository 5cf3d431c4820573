import { TransactionRefusedError } from "../../lib/open/sqlite/index.js";
import { realTextOf } from "../support/bugs.js";

export async function expectRefusal(call: Promise<unknown>, reason: RegExp): Promise<void> {
  await expect(call).rejects.toThrow(TransactionRefusedError);
  expect(await call.catch(realTextOf)).toMatch(reason);
}
