/** Receipts of a client whose policy names no cosigners. Their readers usually demand a majority. */

import { parseKey } from "../verify/note.js";
import type { Channel } from "./channel.js";
import { listOf } from "./decoding.js";
import { hasCode, SteleError, Unavailable } from "./errors.js";
import type { CallOptions } from "./options.js";
import type { Query } from "./transport.js";

/** The time to learn the voters' keys. It is also a little more than a node waits for cosignatures. */
const MAJORITY_TIMEOUT_MS = 6_000;

/** Make a receipt that a majority of the voters has cosigned; failing that, make it again, and warn. */
export async function withMajority(
  channel: Channel,
  options: CallOptions,
  make: (awaited?: Query) => Promise<string>,
): Promise<string> {
  const timeoutMs = channel.transport.timeoutMs(options);
  let awaited: Query | undefined;
  let reason: string;
  try {
    awaited = await majorityQuery(channel, {
      ...options,
      timeoutMs: Math.min(timeoutMs, MAJORITY_TIMEOUT_MS),
    });
    return await make(awaited);
  } catch (error) {
    const endedWait = error instanceof Unavailable && timeoutMs <= MAJORITY_TIMEOUT_MS;
    const isMissing = !awaited || endedWait || hasCode(error, "not-cosigned", "cosigners-unknown");
    if (!(error instanceof SteleError && isMissing)) throw error;
    reason = awaited ? error.message : `cannot read the voters' keys: ${error.message}`;
  }
  const receipt = await make();
  channel.binding.warn(
    `the receipt may lack the cosignatures of a majority of the replicas (${reason}). A policy that demands them then refuses it: get it again later, with that policy`,
  );
  return receipt;
}

/** Query parameters that make a node wait for a majority of the voters, each with all its keys. */
async function majorityQuery({ transport, binding }: Channel, options: CallOptions): Promise<Query> {
  type Member = { id: string; voter?: boolean };
  type Replica = { node: string; state: string; verifier_keys: string[] };
  const headers = { "Stele-Ledger": binding.name };
  const { members } = await transport.call<{ members: Member[] }>({ path: "/v1/cluster", headers }, options);
  const { replicas } = await transport.call<{ replicas: Replica[] }>(
    { path: "/v1/cluster/keys", headers },
    options,
  );
  const voters = (listOf(members) as Member[]).filter((each) => each.voter ?? true).map((each) => each.id);
  const majority = Math.floor(voters.length / 2) + 1;
  const signers: string[] = [];
  for (const { node, state, verifier_keys: texts } of listOf(replicas) as Replica[]) {
    if (state !== "active" || !voters.includes(node)) continue;
    const keys = await Promise.all(texts.map(parseKey));
    signers.push(`${keys.length}(${keys.map((key) => key.id).join()})`);
  }
  // A number alone also counts standbys. It must do until a new cluster has recorded the voters' keys.
  const cosigners = signers.length < voters.length ? undefined : `${majority}(${signers.join()})`;
  return { cosignatures: majority, cosigners };
}
