// The database of the example for Express. Without a lock, its deposits would overwrite each other.

import { setTimeout as sleep } from "node:timers/promises";

interface Transaction {
  deposit(account: string, amount: number): Promise<number>;
}

const balances = new Map<string, number>();

async function deposit(account: string, amount: number): Promise<number> {
  const balance = (balances.get(account) ?? 0) + amount;
  await sleep(20);
  balances.set(account, balance);
  return balance;
}

export const db = {
  transaction: <T>(work: (transaction: Transaction) => Promise<T>): Promise<T> => work({ deposit }),
};
