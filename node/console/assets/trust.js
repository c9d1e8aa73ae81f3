// The trust policy of this browser, and the newest checkpoint that it has accepted of each ledger.
//
// Both are stored in the browser, for this origin only. If the reader has not set a policy, the browser creates
// one from the keys that the cluster states at the first visit, and refuses other keys later.

import { ask } from "./requests.js";
import { Wrong } from "./shown.js";
import { TrustPolicy, fromBase64, fromHex, toBase64, toHex, verifyGrowth } from "./verify.js";

const POLICY = "stele.policy";
const SEEN = "stele.seen.";

// --- policies (C2SP tlog-policy) ----------------------------------------------------------------

// The same policy as `stele policy make` writes: the log and a majority of the replicas.
export function statedPolicy(keys) {
  const replicas = keys.replicas.filter((each) => each.state === "active");
  const names = replicas.map((each) => each.node);
  // Browsers can only check Ed25519 (type 04).
  const lines = replicas.map((each) => `witness ${each.node} ${each.verifier_keys.find(isEd25519)}`);
  const majority = Math.floor(names.length / 2) + 1;
  return [`log ${keys.log}`, ...lines, `group replicas ${majority} ${names.join(" ")}`, "quorum replicas", ""].join("\n");
}

const isEd25519 = (key) => fromBase64(key.split("+").slice(2).join("+"))[0] === 4;

export function savedPolicy() {
  return JSON.parse(localStorage.getItem(POLICY) ?? "null");
}

export async function savePolicy(text, isOwn) {
  await TrustPolicy.parse(text);
  localStorage.setItem(POLICY, JSON.stringify({ text, isOwn, since: new Date().toISOString() }));
}

export function forgetCheckpoints() {
  for (const name of Object.keys(localStorage)) {
    if (name.startsWith(SEEN)) localStorage.removeItem(name);
  }
}

export async function trustedPolicy() {
  if (!savedPolicy()) await savePolicy(statedPolicy(await ask("/v1/cluster/keys")), false);
  return TrustPolicy.parse(savedPolicy().text);
}

// --- checkpoints --------------------------------------------------------------------------------

export const seenSize = (name) => JSON.parse(localStorage.getItem(SEEN + name) ?? "null")?.size ?? 0;

// Checks that a checkpoint is consistent with the newest accepted one, and stores the larger one.
// `path` is the ledger's page, which serves consistency proofs. Returns what was checked, in words.
export async function remember({ name, id, path }, checkpoint) {
  const place = SEEN + name;
  const saved = JSON.parse(localStorage.getItem(place) ?? "null");
  const keep = () => {
    const root = toBase64(fromHex(checkpoint.root));
    localStorage.setItem(place, JSON.stringify({ id, size: checkpoint.size, root }));
  };
  if (!saved) {
    keep();
    return "It is the first one of this ledger that this browser has seen.";
  }
  if (saved.id !== id) {
    const cure = "if it was deleted and created again, choose Trust what the cluster states now on the page Keys";
    throw new Wrong(`another ledger has the name ${name} than this browser has seen: ${cure}`);
  }
  const seen = { origin: checkpoint.origin, size: saved.size, root: toHex(fromBase64(saved.root)) };
  const [from, to] = seen.size <= checkpoint.size ? [seen, checkpoint] : [checkpoint, seen];
  const hashes = from.size === to.size || from.size === 0 ? [] : (await ask(`${path}/growth`, { from: from.size, to: to.size })).path;
  await verifyGrowth(from, to, hashes);
  if (to === checkpoint) keep();
  return `It agrees with the one of ${seen.size} blocks that this browser has seen before.`;
}
