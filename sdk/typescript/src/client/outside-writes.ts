/**
 * Follows the writes that a transaction's function makes outside the transaction.
 *
 * If such a write conflicts with the transaction, each rerun would repeat it and conflict again.
 *
 * Outside writes that do not conflict are allowed, but a rerun must not repeat them. So after one run has
 * written outside, a later run may do so through the same client only with a condition or an idempotency key.
 *
 * The client runs the function again, instead of throwing, if the outside write may be deliberate or its
 * effect is unclear. That is the case if:
 *
 * - the write has `ifVersion`, `ifAbsent` or `conditions`;
 * - the write has your own `idempotencyKey`, or comes from another `Client`;
 * - the write is still under way when the function returns;
 * - the write creates a document that the transaction found missing;
 * - the transaction has read with `tx.query`.
 *
 * In the next run, an outside write that could conflict throws `OwnWriteConflict` before it is sent,
 * unless it repeats an idempotency key. If the function itself made the outside write, the next run also
 * throws that error if its transaction makes fewer writes than before.
 */

import type { AsyncLocalStorage } from "node:async_hooks";
import type { Channel } from "./channel.js";
import { OwnWriteConflict } from "./errors.js";
import { mayHaveHappened } from "./outcome.js";
import { type Acknowledged, acknowledgedWrite, type ReadSet, type Write } from "./read-set.js";
import type { Request } from "./transport.js";

/** The runs whose functions have called the current code. Browsers cannot tell. */
let enclosing: AsyncLocalStorage<readonly OutsideWrites[]> | undefined;
let loading: Promise<void> | undefined;
let activeCount = 0;

async function loadStorage(): Promise<void> {
  const runtime = globalThis.process as typeof process | undefined;
  if (!runtime?.versions?.node) return;
  // A computed name keeps the module out of bundles for browsers.
  const name = ["node", "async_hooks"].join(":");
  try {
    // Node.js has getBuiltinModule from 20.16 on.
    const hooks =
      runtime.getBuiltinModule?.(name) ?? (await import(/* webpackIgnore: true */ /* @vite-ignore */ name));
    enclosing = new hooks.AsyncLocalStorage();
  } catch {
    // A sandbox without the module is treated like a browser.
  }
}

function activeRuns(): OutsideWrites[] {
  return enclosing?.getStore()?.filter((run) => run.isActive) ?? [];
}

/** Send a write, and note it in the enclosing runs. `key` is the caller's own idempotency key. */
export function followed<T extends Acknowledged>(
  channel: Channel,
  request: Request,
  key: string | undefined,
  send: () => Promise<T>,
): Promise<T> {
  const runs = request.targets ? activeRuns().filter((run) => run.concerns(channel)) : [];
  for (const run of runs) run.admit(channel, request, key);
  const sent = send();
  for (const run of runs) run.note(channel, request, key, sent);
  return sent;
}

interface OutsideWrite extends Write {
  /** Whether it has a condition, or the caller's own idempotency key. */
  readonly mayBeDeliberate: boolean;
  /** Whether it comes from another client, or outlasts the function. */
  readonly isOfOtherWriter: boolean;
}

/** The writes of one run of a function to its transaction's ledger, outside the transaction. */
export class OutsideWrites {
  isActive = true;
  /** Whether this run or an earlier one has written outside, or may have. */
  hasWritten: boolean;
  readonly #channel: Channel;
  /** Undefined for a write that was refused. */
  readonly #writes: Promise<OutsideWrite | undefined>[] = [];
  /** The idempotency keys that the function has given, also in earlier runs. */
  readonly #keys: Set<string>;
  /** Whether a write could repeat the conflict of an earlier run. */
  #conflictsAgain: ((write: Write) => unknown) | undefined;
  #requiredWrites: number;
  #hasReturned = false;
  /** Whether an earlier run has made a write that must not be repeated. */
  readonly #couldRepeat: boolean;
  #hasUnrepeatableWrite: boolean;

  constructor(channel: Channel, previous: OutsideWrites | undefined) {
    this.#channel = channel;
    this.#keys = previous ? previous.#keys : new Set();
    this.#conflictsAgain = previous ? previous.#conflictsAgain : undefined;
    this.hasWritten = previous?.hasWritten ?? false;
    this.#requiredWrites = previous ? previous.#requiredWrites : 0;
    this.#couldRepeat = previous ? previous.#hasUnrepeatableWrite : false;
    this.#hasUnrepeatableWrite = this.#couldRepeat;
    activeCount++;
  }

  end(): void {
    this.isActive = false;
    // Before Node.js 24, an enabled storage slows every promise of the process.
    if (--activeCount === 0) enclosing?.disable();
  }

  async follow<T>(work: () => T | Promise<T>): Promise<T> {
    loading ??= loadStorage();
    await loading;
    try {
      return await (enclosing ? enclosing.run([...activeRuns(), this], work) : work());
    } finally {
      this.#hasReturned = true;
    }
  }

  concerns({ binding }: Channel): boolean {
    const { name, id } = this.#channel.binding;
    return binding.name === name && (!id || !binding.id || binding.id === id);
  }

  /** Throws OwnWriteConflict if the write could repeat one of an earlier run. */
  admit(channel: Channel, request: Request, key: string | undefined): void {
    const { targets = [] } = request;
    if (this.#conflictsAgain?.({ targets }) && (key === undefined || !this.#keys.has(key)))
      throw ownWriteConflict();
    if (this.#couldRepeat && this.#mustNotRepeat(channel, request, key))
      throw new OwnWriteConflict(
        "own-write-conflict",
        "the function has run again, and would write outside its transaction a second time. The first write " +
          "stays. Inside transact, write with `tx` instead of the ledger, or pass an idempotencyKey",
      );
  }

  #mustNotRepeat(channel: Channel, request: Request, key: string | undefined): boolean {
    return channel.transport === this.#channel.transport && key === undefined && !request.isConditional;
  }

  note(channel: Channel, request: Request, key: string | undefined, sent: Promise<Acknowledged>): void {
    if (key !== undefined) this.#keys.add(key);
    const { targets = [] } = request;
    const noted = (write: Write): OutsideWrite | undefined => {
      // The response may have shown a ledger of the same name in another cluster.
      if (!this.concerns(channel)) return undefined;
      this.hasWritten = true;
      this.#hasUnrepeatableWrite ||= this.#mustNotRepeat(channel, request, key);
      const isOfOtherClient = channel.transport !== this.#channel.transport;
      return {
        ...write,
        mayBeDeliberate: key !== undefined || request.isConditional === true,
        isOfOtherWriter: isOfOtherClient || this.#hasReturned,
      };
    };
    this.#writes.push(
      sent.then(
        (response) => noted(acknowledgedWrite(targets, response)),
        (error) => (mayHaveHappened(error) ? noted({ targets }) : undefined),
      ),
    );
  }

  /** Throws OwnWriteConflict if the function must not run again after this failure. */
  async checkRerun(reads: ReadSet, writes: number, failure: unknown): Promise<void> {
    for (const write of await Promise.all(this.#writes)) {
      if (!write) continue;
      const overlap = reads.overlap(write, failure);
      if (overlap) this.#conflictsAgain = (next) => reads.overlap(next, failure);
      if (!overlap || write.isOfOtherWriter) continue;
      if (overlap === "changed" && !write.mayBeDeliberate) throw ownWriteConflict(failure);
      this.#requiredWrites = writes;
    }
  }

  /** Throws OwnWriteConflict if a rerun writes less: it has mistaken an outside write for the finished work. */
  checkWrites(writes: number): void {
    if (writes < this.#requiredWrites) throw ownWriteConflict();
  }
}

function ownWriteConflict(cause?: unknown): OwnWriteConflict {
  return new OwnWriteConflict(
    "own-write-conflict",
    "the function wrote outside its transaction to data that the transaction had read. That write was not " +
      "undone, and the transaction was not committed. Inside transact, write with `tx` instead of the ledger",
    { cause },
  );
}
