/** Verifies a saved receipt with a policy's former keys. They have no effect elsewhere, as in live reads. */

import { toBigInt } from "../format/bytes.js";
import { VerificationError } from "./errors.js";
import { COSIGNATURE, labelOf, makeKey, parseSignature, splitNote, TIMESTAMP_SIZE_BYTES } from "./note.js";
import { clusterOf } from "./origin.js";
import { checkPolicy, type FormerKeys, TrustPolicy } from "./policy.js";

/** How long keys count after their replacement: nodes adopt new keys a moment later, and clocks differ. */
const ROTATION_GRACE_S = 300;

export interface Accepted {
  /** The policy that the receipt met. */
  policy: TrustPolicy;
  /** If former keys have verified the receipt, the time of their replacement. */
  keysReplacedAt: string | null;
}

/** Runs `check` with the present keys, then with each set of former keys, until their signatures suffice. */
export async function withFormerKeys<T extends { checkpoint: { note: string } }>(
  policy: TrustPolicy,
  check: (policy: TrustPolicy) => Promise<T>,
  blockTimes: (result: T) => string[],
): Promise<T & Accepted> {
  checkPolicy(policy);
  const present = await check(policy).catch(ifCode("unsigned"));
  if (!(present instanceof VerificationError)) return { ...present, policy, keysReplacedAt: null };
  let late: VerificationError | undefined;
  for (const keys of [...policy.former].sort((a, b) => seconds(b.replacedAt) - seconds(a.replacedAt))) {
    const former = await withKeys(policy, keys).catch(ifCode("invalid-policy"));
    if (!(former instanceof TrustPolicy)) continue;
    const result = await check(former).catch(ifCode("unsigned"));
    if (result instanceof VerificationError) continue;
    const timesS = [...cosignedAtS(result.checkpoint.note, former), ...blockTimes(result).map(seconds)];
    if (timesS.every((each) => each <= seconds(keys.replacedAt) + ROTATION_GRACE_S))
      return { ...result, policy: former, keysReplacedAt: keys.replacedAt };
    late ??= new VerificationError(
      "unsigned",
      `the receipt is dated after its keys were replaced, at ${keys.replacedAt}. A client with an outdated policy, or a wrong clock, has this effect, and so has a forgery with former keys: ask for a new receipt, made with this policy`,
    );
  }
  throw late ?? present;
}

/** The same demands on former keys, as `TrustPolicy.with_keys` in Python. Throws if they cannot be met. */
async function withKeys(policy: TrustPolicy, former: FormerKeys): Promise<TrustPolicy | undefined> {
  const log = policy.logs.find((key) => clusterOf(key.name) === clusterOf(former.log.name));
  if (!log) return undefined;
  const replicas = policy.ofReplicas(log.name).witnesses;
  const keys = former.replicas.filter((key) => key.type === COSIGNATURE);
  const witnesses = new Map([...policy.witnesses].filter(([name]) => !replicas.has(name)));
  const groups = new Map(policy.groups);
  const whole = [...groups].find(
    ([, { members }]) => members.length === replicas.size && members.every((each) => replicas.has(each)),
  );
  if (whole && !replicas.has(policy.quorum)) {
    // A name with a space differs from all names in the file.
    for (const key of keys) witnesses.set(`former ${key.name}`, key);
    const required = whole[1].required + Math.max(0, keys.length - replicas.size);
    groups.set(whole[0], { required, members: keys.map((key) => `former ${key.name}`) });
  } else {
    for (const [name, present] of replicas) {
      const key = keys.find((each) => each.name === present.name);
      if (key) witnesses.set(name, key);
    }
  }
  const logs = [await makeKey(log.name, log.type, former.log.publicKey)];
  return new TrustPolicy(logs, witnesses, groups, policy.quorum, policy.outsiders);
}

/** The timestamps of the policy's cosignatures in a verified note. Only a key's first one was verified. */
function cosignedAtS(note: string, policy: TrustPolicy): number[] {
  const signatures = splitNote(note).lines.map(parseSignature);
  return [...policy.witnesses.values()].map((key) => {
    const found = signatures.find(({ label }) => label === labelOf(key));
    return found ? Number(toBigInt(found.signature.subarray(0, TIMESTAMP_SIZE_BYTES))) : 0;
  });
}

function ifCode(code: VerificationError["code"]): (error: unknown) => VerificationError {
  return (error) => {
    if (error instanceof VerificationError && error.code === code) return error;
    throw error;
  };
}

function seconds(time: string): number {
  return Date.parse(`${time.slice(0, 19)}Z`) / 1000;
}
