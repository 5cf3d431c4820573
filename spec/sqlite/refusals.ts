import { TransactionRefusedError } from "../../lib/open/sqlite/index.js";

export async function expectRefusal(call: Promise<unknown>, reason: RegExp): Promise<void> {
  await expect(call).rejects.toThrow(TransactionRefusedError);
  await expect(call).rejects.toThrow(reason);
}
