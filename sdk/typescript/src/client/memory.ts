/** What a verifying client remembers across restarts. */

import { SteleError } from "./errors.js";

/** A store of short strings, such as `localStorage`, or `FileMemory` of "stele-ledger/node". */
export interface Memory {
  getItem(name: string): string | null | Promise<string | null>;
  setItem(name: string, value: string): unknown;
  removeItem(name: string): unknown;
}

/** Read a record with a `size` and these strings. A damaged one is never overwritten. */
export async function recall<T extends { size: number }>(
  memory: Memory | undefined,
  name: string,
  strings: readonly (keyof T)[],
): Promise<T | undefined> {
  const text = await memory?.getItem(name);
  if (text === undefined || text === null) return undefined;
  let cause: unknown;
  try {
    const record: T = JSON.parse(text);
    if (Number.isSafeInteger(record.size) && strings.every((each) => typeof record[each] === "string"))
      return record;
  } catch (error) {
    cause = error;
  }
  throw new SteleError(
    "memory-damaged",
    `cannot read the remembered ${name}: restore it, or call Client.forget`,
    { cause },
  );
}
