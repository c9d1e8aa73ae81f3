/** Follows a cluster's key changes, as far as the policy's own quorum has signed them. */

import { sha256, toHex, utf8 } from "../format/bytes.js";
import { followKeys, type Succession, TrustPolicy } from "../verify/index.js";
import type { Channel } from "./channel.js";
import { listOf } from "./decoding.js";
import { type Memory, recall } from "./memory.js";
import type { CallOptions } from "./options.js";
import { Semaphore } from "./waiting.js";

const CHECKPOINTS_MAX = 20_000;

export class Keys {
  readonly given: TrustPolicy;
  readonly #memory: Memory | undefined;
  readonly #turns = new Semaphore(1);
  /** Null if the given policy is the newest, and undefined before the memory is read. */
  #succession: Succession | null | undefined;

  constructor(given: TrustPolicy, memory: Memory | undefined) {
    this.given = given;
    this.#memory = memory;
  }

  /** The policy with the newest keys known. */
  async policy(): Promise<TrustPolicy> {
    if (this.#succession === undefined) {
      type Stored = { policy: string; size: number; root: string };
      const stored = await recall<Stored>(this.#memory, await this.#name(), ["policy", "root"]);
      const found = stored ? { ...stored, policy: await this.#parse(stored.policy) } : null;
      this.#succession ??= found;
    }
    return this.#succession?.policy ?? this.given;
  }

  /** Read the ledger of keys, unless another call has replaced the `outdated` policy. */
  follow(outdated: TrustPolicy, channel: Channel, options: CallOptions): Promise<void> {
    return this.#turns.run(async () => {
      if (outdated !== (await this.policy())) return;
      const since = this.#succession ?? undefined;
      const journal = await channel.callSystem({ path: "/export", query: { from: 0 } }, options, String);
      const found = await followKeys(
        this.given,
        journal,
        await notesFrom(since?.size ?? 0, channel, options),
        since,
      );
      if (!found) return;
      this.#succession = found;
      const stored = { policy: String(found.policy), size: found.size, root: found.root };
      await this.#memory?.setItem(await this.#name(), JSON.stringify(stored));
    }, options.signal);
  }

  async forget(): Promise<void> {
    await this.#memory?.removeItem(await this.#name());
    this.#succession = null;
  }

  /** The text of a stored policy lacks the URLs that mark outside witnesses. */
  async #parse(text: string): Promise<TrustPolicy> {
    const { logs, witnesses, groups, quorum } = await TrustPolicy.parse(text);
    return new TrustPolicy(logs, witnesses, groups, quorum, this.given.outsiders);
  }

  async #name(): Promise<string> {
    return `stele:keys:${toHex(await sha256(utf8(String(this.given))))}`;
  }
}

async function notesFrom(size: number, channel: Channel, options: CallOptions): Promise<string[]> {
  const notes: string[] = [];
  const query = { from_size: size };
  while (notes.length < CHECKPOINTS_MAX) {
    const page = await channel.callSystem<{ checkpoints: unknown; next?: number }>(
      { path: "/checkpoints", query },
      options,
    );
    const found = listOf<{ note: string }>(page.checkpoints);
    notes.push(...found.map((each) => each.note));
    if (!page.next || found.length === 0) break;
    query.from_size = page.next;
  }
  return notes;
}
