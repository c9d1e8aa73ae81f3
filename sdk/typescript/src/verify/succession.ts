/**
 * Updates an old trust policy to the present keys of its cluster.
 *
 * If a policy's own quorum has cosigned a checkpoint of $system, the policy adopts the keys valid at that size,
 * and continues from there. The log's key alone can never change the required cosigners.
 */

import { equal } from "../format/bytes.js";
import { parseTreeHead } from "./checkpoint.js";
import { expect, unlessRefused } from "./errors.js";
import { replayKeys, type Standing } from "./key-ledger.js";
import type { Tree } from "./merkle.js";
import { includesKey, makeKey, noteSigners, splitNote, type VerifierKey } from "./note.js";
import { clusterOf } from "./origin.js";
import { checkPolicy, type Group, NO_QUORUM, TrustPolicy } from "./policy.js";
import * as shape from "./shape.js";

/** An updated policy, and the size and root of the ledger of keys behind it. */
export interface Succession extends Tree {
  readonly policy: TrustPolicy;
}

/** Texts of checkpoints, with their signature lines. */
type Signed = Map<string, Set<string>>;

/**
 * Follows key changes from the original policy `given`, or from an earlier result. Null if nothing follows.
 *
 * `exported` is the export of $system from block 0, and `notes` are its checkpoints.
 */
export async function followKeys(
  given: TrustPolicy,
  exported: string,
  notes: readonly string[],
  since?: Succession,
): Promise<Succession | null> {
  checkPolicy(given);
  const replay = await replayKeys(shape.text(exported, "export"));
  if (since)
    expect(
      `root of $system at size ${since.size}`,
      since.root,
      replay.standings.find((each) => each.size === since.size)?.root ?? null,
    );
  const signed = await bySize([...shape.list(shape.text)(notes, "notes"), ...replay.notes]);
  const newestFirst = replay.standings.reverse();

  async function step({ policy, size }: Omit<Succession, "root">): Promise<Succession | null> {
    for (const standing of newestFirst.filter((each) => each.size > size)) {
      const following = await successor(policy, standing, given);
      if (following && (await isSigned(signed.get(standing.size), policy, standing))) {
        return { policy: following, size: standing.size, root: standing.root };
      }
    }
    return null;
  }

  let found: Succession | null = null;
  for (let next = await step(since ?? { policy: given, size: 0 }); next; next = await step(next))
    found = next;
  return found;
}

/** Joins the signatures of equal texts: a replica that was down has signed later. Skips malformed notes. */
async function bySize(notes: readonly string[]): Promise<Map<number, Signed>> {
  const found = new Map<number, Signed>();
  for (const note of notes) {
    await unlessRefused(() => {
      const { text, lines } = splitNote(note);
      const { size } = parseTreeHead(text);
      const texts: Signed = found.get(size) ?? new Map();
      const joined = texts.get(text) ?? new Set();
      for (const line of lines) joined.add(line);
      found.set(size, texts.set(text, joined));
    });
  }
  return found;
}

/** Whether the policy's quorum and log signed a standing. Throws if they signed another root. */
async function isSigned(
  signed: Signed | undefined,
  policy: TrustPolicy,
  standing: Standing,
): Promise<boolean> {
  const logs = linkedLogs(policy, standing);
  const trusted = [...logs, ...policy.witnesses.values()];
  for (const [text, lines] of signed ?? []) {
    const signers: VerifierKey[] = [];
    // One by one, so that a forged signature does not spoil the others.
    for (const line of lines)
      signers.push(...((await unlessRefused(() => noteSigners(text, [line], trusted))) ?? []));
    const { origin, root } = parseTreeHead(text);
    if (!logs.some((key) => key.name === origin && signers.includes(key))) continue;
    if (!(await unlessRefused(() => policy.checkQuorum(signers)))) continue;
    expect(`root of $system at size ${standing.size}`, root, standing.root);
    return true;
  }
  return false;
}

/** The log's keys since the one in the policy; none if the policy names none of them. */
function linkedLogs(policy: TrustPolicy, { logs }: Standing): VerifierKey[] {
  const index = logs.findLastIndex((key) =>
    policy.logs.some(
      (each) => clusterOf(each.name) === clusterOf(key.name) && equal(each.publicKey, key.publicKey),
    ),
  );
  return index < 0 ? [] : logs.slice(index);
}

/** The policy with the keys of a standing. Outside witnesses and removed replicas keep theirs. */
async function successor(
  policy: TrustPolicy,
  standing: Standing,
  given: TrustPolicy,
): Promise<TrustPolicy | null> {
  const log = linkedLogs(policy, standing).at(-1);
  if (!log) return null;
  const logs: VerifierKey[] = [];
  for (const key of policy.logs) {
    const { publicKey } = clusterOf(key.name) === clusterOf(log.name) ? log : key;
    if (!logs.some((each) => equal(each.publicKey, publicKey)))
      logs.push(await makeKey(key.name, key.type, publicKey));
  }
  const witnesses = new Map(policy.witnesses);
  const replicas = new Map([...witnesses].filter(([, key]) => includesKey(standing.known, key)));
  for (const [label, key] of replicas) {
    const present = standing.replicas.get(key.name.slice(key.name.lastIndexOf("/") + 1))?.[0];
    if (present && !includesKey([...witnesses.values()], present)) witnesses.set(label, present);
  }
  const updated = new TrustPolicy(logs, witnesses, policy.groups, policy.quorum, policy.outsiders);
  const [group, ...others] = [...policy.groups].filter(([, { members }]) =>
    members.every((each) => replicas.has(each)),
  );
  if (!group || others.length) return updated;
  const [name, { members, required }] = group;
  return withReplicas(
    updated,
    name,
    { members, required: given.groups.get(name)?.required ?? required },
    standing,
  );
}

/** Fills the one group of replicas with the present ones, and requires at least a majority. Null if they are too few. */
function withReplicas(
  policy: TrustPolicy,
  name: string,
  group: Group,
  standing: Standing,
): TrustPolicy | null {
  const others = new Map([...policy.witnesses].filter(([label]) => !group.members.includes(label)));
  const taken = new Set([...others.keys(), ...policy.groups.keys(), NO_QUORUM]);
  const replicas = new Map<string, VerifierKey>();
  for (const [node, [key]] of [...standing.replicas].sort(([one], [other]) => (one < other ? -1 : 1))) {
    if (!includesKey([...others.values()], key))
      replicas.set(taken.has(node) ? `replica/${node}` : node, key);
  }
  const required = Math.max(group.required, Math.floor(replicas.size / 2) + 1);
  if (required > replicas.size) return null;
  const groups = new Map(policy.groups).set(name, { required, members: [...replicas.keys()] });
  return new TrustPolicy(
    policy.logs,
    new Map([...others, ...replicas]),
    groups,
    policy.quorum,
    policy.outsiders,
  );
}
