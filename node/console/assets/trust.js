// The trust policy of this browser, and the newest checkpoint that it has accepted of each ledger.
//
// Both are stored in the browser, for this origin only. If the reader has not set a policy, the browser creates
// one from the keys that the cluster states at the first visit, and refuses other keys later.

import { Wrong, fromBase64 } from "./encoding.js";
import { checkGrowth, openCheckpoint, parseKey } from "./verify.js";

const POLICY = "stele.policy";
const SEEN = "stele.seen.";
const ML_DSA_44 = 6;

// --- policies (C2SP tlog-policy) ----------------------------------------------------------------

export async function parsePolicy(text) {
  const policy = { text, logs: [], witnesses: new Map(), groups: new Map(), quorum: null };
  const isKnown = (name) => policy.witnesses.has(name) || policy.groups.has(name);
  for (const [index, line] of text.split("\n").entries()) {
    const words = line.trim().split(/[ \t]+/);
    if (!words[0] || words[0].startsWith("#")) continue;
    const refuse = (why) => {
      throw new Wrong(`line ${index + 1} of the policy: ${why}`);
    };
    const [kind, name, ...rest] = words;
    if (kind === "log" && name) {
      policy.logs.push(await parseKey(name));
    } else if (kind === "witness" && rest.length) {
      if (isKnown(name)) refuse(`${name} is defined twice`);
      const key = await parseKey(rest[0]);
      if (key.type === ML_DSA_44) refuse("browsers cannot check ML-DSA keys; make a policy without --ml-dsa");
      policy.witnesses.set(name, key);
    } else if (kind === "group" && rest.length > 1) {
      const members = rest.slice(1);
      const unknown = members.find((member) => !isKnown(member));
      if (unknown) refuse(`${unknown} is not defined above`);
      const required = { all: members.length, any: 1 }[rest[0]] ?? Number(rest[0]);
      if (!(required >= 1 && required <= members.length)) refuse(`${rest[0]} of ${members.length} members`);
      policy.groups.set(name, { required, members });
    } else if (kind === "quorum" && name && !rest.length) {
      if (policy.quorum) refuse("there are two quorum lines");
      if (name !== "none" && !isKnown(name)) refuse(`${name} is not defined above`);
      policy.quorum = name;
    } else {
      refuse("no log, witness, group or quorum line");
    }
  }
  if (!policy.logs.length) throw new Wrong("the policy names no log");
  if (!policy.quorum) throw new Wrong("the policy has no quorum line");
  return policy;
}

// The same policy as `stele policy make` writes: the log and a majority of the replicas.
export function statedPolicy(keys) {
  const replicas = keys.replicas.filter((each) => each.state === "active");
  const names = replicas.map((each) => each.node);
  // Browsers can only check Ed25519 (type 04).
  const lines = replicas.map((each) => `witness ${each.node} ${each.verifier_keys.find(isEd25519)}`);
  const majority = Math.floor(names.length / 2) + 1;
  return [`log ${keys.log}`, ...lines, `group replicas ${majority} ${names.join(" ")}`, "quorum replicas", ""].join("\n");
}

const isEd25519 = (key) => fromBase64(key.split("+").slice(2).join("+"), "key")[0] === 4;

// The API's parameter `cosigners` for a quorum: "2(0d3f9a11,77aa03c2,c01b55d9)".
export function demandOf(policy, name = policy.quorum) {
  if (name === "none") return "";
  const group = policy.groups.get(name);
  if (!group) return policy.witnesses.get(name).id;
  return `${group.required}(${group.members.map((member) => demandOf(policy, member)).join(",")})`;
}

function isMet(policy, cosigners, name = policy.quorum) {
  if (name === "none") return true;
  const group = policy.groups.get(name);
  if (!group) return cosigners.has(name);
  return group.members.filter((member) => isMet(policy, cosigners, member)).length >= group.required;
}

function quorumInWords(policy) {
  const group = policy.groups.get(policy.quorum);
  return group ? `${group.required} of ${group.members.join(", ")}` : policy.quorum;
}

export function savedPolicy() {
  return JSON.parse(localStorage.getItem(POLICY) ?? "null");
}

export async function savePolicy(text, isOwn) {
  await parsePolicy(text);
  localStorage.setItem(POLICY, JSON.stringify({ text, isOwn, since: new Date().toISOString() }));
}

export function forgetAll() {
  for (const name of Object.keys(localStorage)) {
    if (name === POLICY || name.startsWith(SEEN)) localStorage.removeItem(name);
  }
}

export async function trustedPolicy() {
  if (!savedPolicy()) {
    const answer = await fetch("/v1/cluster/keys");
    if (!answer.ok) throw new Error("the cluster does not state its keys now");
    await savePolicy(statedPolicy(await answer.json()), false);
  }
  const { text, isOwn, since } = savedPolicy();
  return { ...(await parsePolicy(text)), isOwn, since };
}

// --- checkpoints --------------------------------------------------------------------------------

// Accepts signed notes of one ledger. `path` is its page, which serves consistency proofs.
export function acceptor({ name, id, path, policy }) {
  const known = new Map();
  const cluster = policy.logs[0].name.split("/")[0];
  const origins = [`${cluster}/${name}`, `${cluster}/${name}.${id}`];

  async function accept(note) {
    const words = [];
    const checkpoint = await openCheckpoint(note, policy, origins);
    const { log, cosigners, size } = checkpoint;
    words.push(`The checkpoint of ${size} blocks is signed with the log key ${log.name}+${log.id} (Ed25519).`);
    const signers = [...cosigners.keys()].join(", ") || "nobody";
    if (!isMet(policy, cosigners)) {
      throw new Wrong(`the checkpoint is cosigned by ${signers}; the policy needs ${quorumInWords(policy)}`);
    }
    if (policy.quorum !== "none") {
      words.push(`It is cosigned by ${signers}; the policy needs ${quorumInWords(policy)}.`);
    }
    words.push(await remember({ name, id, path }, checkpoint));
    return { checkpoint, words };
  }

  return async (note, told) => {
    if (!known.has(note)) known.set(note, accept(note));
    const { checkpoint, words } = await known.get(note);
    words.forEach(told);
    return checkpoint;
  };
}

// Checks that a checkpoint is consistent with the newest accepted one, and stores the larger one.
async function remember({ name, id, path }, checkpoint) {
  const place = SEEN + name;
  const saved = JSON.parse(localStorage.getItem(place) ?? "null");
  const keep = () => {
    const root = btoa(String.fromCharCode(...checkpoint.root));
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
  const seen = { size: saved.size, root: fromBase64(saved.root, "the checkpoint seen before") };
  const [from, to] = seen.size <= checkpoint.size ? [seen, checkpoint] : [checkpoint, seen];
  const hashes = from.size === to.size || from.size === 0 ? [] : await growthPath(path, from.size, to.size);
  await checkGrowth(from, to, hashes);
  if (to === checkpoint) keep();
  return `It agrees with the one of ${seen.size} blocks that this browser has seen before.`;
}

async function growthPath(path, from, to) {
  const answer = await fetch(`${path}/growth?from=${from}&to=${to}`);
  const body = await answer.json();
  if (!answer.ok) throw new Error(body.detail);
  return body.path.map((hash) => Uint8Array.from(hash.match(/../g), (pair) => parseInt(pair, 16)));
}
