/** Admits only checkpoints that extend those seen before (RFC 6962, section 2.1.2). */

import { demandsOn, signedSinceSeq } from "../verify/approvals.js";
import {
  type Checkpoint,
  ProofVerifier,
  type TrustPolicy,
  VerificationError,
  verifyGrowth,
} from "../verify/index.js";
import { asPolicy } from "../verify/policy.js";
import type { Channel } from "./channel.js";
import { listOf } from "./decoding.js";
import { Invalid, NotFound, VerificationFailed } from "./errors.js";
import type { Keys } from "./keys.js";
import { recall } from "./memory.js";
import type { CallOptions, ClientOptions, ReadOptions } from "./options.js";
import { Semaphore } from "./waiting.js";

export interface Remembered extends Pick<Checkpoint, "origin" | "size" | "root" | "note"> {
  ledgerId: string;
}

/** The error for a journal that contradicts what the client has seen. */
export function contradiction(
  code: "rollback" | "split-view",
  what: string,
  ...seen: ({ note: string } | undefined)[]
): VerificationFailed {
  const error = new VerificationFailed(
    code,
    `${what}. Keep this error's notes as evidence; if the ledger was restored or deleted on purpose, call Client.forget`,
  );
  error.notes = seen.flatMap((each) => each?.note ?? []);
  return error;
}

/** A client's knowledge of one ledger. */
export class Guard {
  readonly keys: Keys;
  readonly #ledger: string;
  readonly #options: ClientOptions;
  readonly #turns = new Semaphore(1);
  /** The checkpoints that `#newest` is proved to extend. */
  #admitted = new WeakSet<Checkpoint>();
  #newest: Remembered | undefined;
  /** Shared, so that it checks the signatures of a checkpoint once. */
  #verifier: ProofVerifier | undefined;

  constructor(ledger: string, keys: Keys, options: ClientOptions) {
    this.#ledger = ledger;
    this.keys = keys;
    this.#options = options;
  }

  async newest(): Promise<Remembered | undefined> {
    const stored = await this.#stored();
    return stored && stored.size > (this.#newest?.size ?? 0) ? stored : this.#newest;
  }

  /** Until a proof has confirmed the ledger's id, the server states it. */
  async verifier(
    policy: TrustPolicy,
    known: Remembered | undefined,
    channel: Channel,
    options: ReadOptions,
  ): Promise<ProofVerifier> {
    const { id, verifier_key: key } = known
      ? { id: known.ledgerId, verifier_key: known.origin }
      : await channel.call<{ id: string; verifier_key: string }>(
          { path: "", query: { consistency: options.consistency } },
          options,
        );
    const origin = this.keys.given.originOf(this.#ledger, String(key).split("+")[0]);
    const made = await ProofVerifier.create({ policy, origin, ledgerId: id, signers: this.#options.signers });
    const last = this.#verifier;
    this.#verifier = last?.policy === policy && last.origin === origin && last.ledgerId === id ? last : made;
    return this.#verifier;
  }

  /** Undefined unless the client demands signatures on the table. */
  async signedSinceSeq(table: string): Promise<number | undefined> {
    const demands = demandsOn(this.#ledger, this.#options.signers ?? []);
    return signedSinceSeq(await asPolicy("required signers", demands), table);
  }

  /** Check and remember a checkpoint whose signatures are verified. Responses may arrive out of order. */
  admit(shown: Checkpoint, ledgerId: string, channel: Channel, options: CallOptions, growth: unknown) {
    const seen = { origin: shown.origin, size: shown.size, root: shown.root, note: shown.note, ledgerId };
    return this.#turns.run(async () => {
      const stored = await this.#stored(); // Another process or tab may have advanced it.
      const covering = this.#admitted.has(shown) ? this.#newest : undefined;
      const newest = covering ?? (await later(this.#newest, seen, channel, options, growth));
      const isOwn = stored?.root === this.#newest?.root;
      this.#newest = isOwn ? newest : await later(stored, newest, channel, options);
      this.#admitted.add(shown);
      if (this.#newest.size > ((await this.#stored())?.size ?? 0)) {
        await this.#options.memory?.setItem(this.#name, JSON.stringify(this.#newest));
      }
    }, options.signal);
  }

  forget(): Promise<void> {
    return this.#turns.run(async () => {
      await this.#options.memory?.removeItem(this.#name);
      this.#newest = undefined;
      this.#admitted = new WeakSet();
    });
  }

  get #name(): string {
    return `stele:checkpoint:${this.keys.given.originOf(this.#ledger)}`;
  }

  #stored(): Promise<Remembered | undefined> {
    return recall<Remembered>(this.#options.memory, this.#name, ["origin", "root", "note", "ledgerId"]);
  }
}

/** The larger of two checkpoints, once it is proved to extend the other. `growth` is a response's `extends`. */
async function later(
  known: Remembered | undefined,
  seen: Remembered,
  channel: Channel,
  options: CallOptions,
  growth?: unknown,
): Promise<Remembered> {
  if (!known) return seen;
  const [older, newer] = known.size < seen.size ? [known, seen] : [seen, known];
  const request = { path: "/proofs/consistency", query: { from: older.size, to: newer.size } };
  try {
    let proof = older.size === newer.size ? { ...request.query, path: [] } : Object(growth);
    if (proof.from !== older.size || proof.to !== newer.size) proof = await channel.call(request, options);
    await verifyGrowth(older, newer, listOf<string>(proof.path));
  } catch (error) {
    if (![VerificationError, NotFound, Invalid].some((kind) => error instanceof kind)) throw error;
    const what = `no proof that one checkpoint extends the other: ${error}`;
    throw Object.assign(contradiction("split-view", what, known, seen), { cause: error });
  }
  return newer;
}
