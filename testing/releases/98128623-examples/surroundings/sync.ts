// The work of the example for BullMQ.

import { db } from "./db.js";

export function syncAccount(data: { account: string }, signal: AbortSignal): Promise<number> {
  signal.throwIfAborted();
  return db.transaction((transaction) => transaction.deposit(data.account, 1));
}
