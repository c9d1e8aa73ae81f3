// The verifier of the console: checks proofs in the browser, as stele.verify does in Python.
//
// It trusts only the keys of a policy (trust.js), not the node. docs/reference/formats.md has the formats.

import { Wrong, canonical, fromBase64, hexOf, joined, sha256 } from "./encoding.js";
import { checkApproved, checkSignatures } from "./signatures.js";

const encoder = new TextEncoder();
const ED25519 = 1;
const COSIGNATURE = 4;
const ROW_SIZE_BYTES = 80;
const BUCKET_ROWS_MAX = 12;
const CATALOGUE = "$tables@0";
const CONTEXTS = "_stele_contexts";

// --- bytes --------------------------------------------------------------------------------------

function hashesOf(text, what) {
  const bytes = fromBase64(text, what);
  if (bytes.length % 32) throw new Wrong(`${what} is not made of whole hashes`);
  return Array.from({ length: bytes.length / 32 }, (_, index) => bytes.subarray(32 * index, 32 * index + 32));
}

function isSame(one, other) {
  return one.length === other.length && one.every((byte, index) => byte === other[index]);
}

function bigEndian(value, size_bytes) {
  const bytes = new Uint8Array(size_bytes);
  let left = BigInt(value);
  for (let index = size_bytes - 1; index >= 0; index--) {
    bytes[index] = Number(left & 255n);
    left >>= 8n;
  }
  return bytes;
}

function numberOf(bytes) {
  return Number(bytes.reduce((value, byte) => (value << 8n) | BigInt(byte), 0n));
}

// --- forms --------------------------------------------------------------------------------------

// Refuses unknown members, because they would not be compared.
function checkMembers(value, what, needed, allowed = []) {
  if (value === null || typeof value !== "object" || Array.isArray(value)) throw new Wrong(`${what} is no object`);
  const missing = needed.find((name) => !(name in value));
  if (missing !== undefined) throw new Wrong(`${what} lacks ${missing}`);
  const unknown = Object.keys(value).find((name) => !needed.includes(name) && !allowed.includes(name));
  if (unknown !== undefined) throw new Wrong(`${what} has an unknown member, ${unknown}`);
}

// As checkMembers, for a record whose hash is proved: a member that is unknown then is a newer version's.
function checkRecord(record, what, needed, allowed) {
  if (Object.keys(record).some((name) => !KNOWN.includes(name)) || record.format > 1) {
    throw new Error(`Upgrade this node: a newer version of Stele wrote ${what}, and nothing was verified`);
  }
  checkMembers(record, what, needed, allowed);
}

function checkCount(value, what) {
  if (!Number.isSafeInteger(value) || value < 0) throw new Wrong(`${what} is no whole number`);
}

function expect(what, wanted, found) {
  if (wanted !== found) throw new Wrong(`${what}: expected ${wanted}, found ${found}`);
}

const HEADER = ["at", "format", "info", "kind", "ledger", "prev", "revision_count", "revision_root", "seq", "tx"];
const GENESIS = ["codec", "hash_profile", "name"];
const SEAL = ["state_root", "corrections"];
const LEAF = ["commitment", "key", "op", "prev_seq", "table", "version"];
const KNOWN = [...HEADER, ...GENESIS, ...SEAL, ...LEAF, "signed"];

function checkHeader(header, ledgerId, what) {
  checkMembers(header, `the header of the ${what}`, HEADER, Object.keys(header ?? {}));
  expect(`ledger of the ${what}`, ledgerId, header.ledger);
  checkCount(header.seq, `the number of the ${what}`);
  checkCount(header.revision_count, `the number of revisions of the ${what}`);
}

// --- Merkle trees -------------------------------------------------------------------------------

const leafHash = (text) => sha256([0], encoder.encode(text));
const innerHash = (left, right) => sha256([1], left, right);

// RFC 9162, section 2.1.3.2: throws unless the path leads from the leaf to the root.
export async function checkInclusion(leaf, index, size, path, root, what) {
  if (!(index >= 0 && index < size)) throw new Wrong(`${what}: no place ${index} in a tree of ${size}`);
  let node = BigInt(index);
  let last = BigInt(size) - 1n;
  let hash = leaf;
  for (const sibling of path) {
    if (last === 0n) throw new Wrong(`${what}: the Merkle path is too long`);
    if (node & 1n || node === last) {
      hash = await innerHash(sibling, hash);
      while (!(node & 1n) && node) {
        node >>= 1n;
        last >>= 1n;
      }
    } else {
      hash = await innerHash(hash, sibling);
    }
    node >>= 1n;
    last >>= 1n;
  }
  if (last !== 0n) throw new Wrong(`${what}: the Merkle path is too short`);
  if (!isSame(hash, root)) throw new Wrong(`${what}: the Merkle path does not lead to the root`);
}

// RFC 9162, section 2.1.4.2: throws unless the tree `to` begins with the tree `from`.
export async function checkGrowth(from, to, path) {
  if (from.size === to.size) {
    if (!isSame(from.root, to.root)) throw new Wrong(`two roots were signed for ${from.size} blocks`);
    return;
  }
  if (from.size === 0) return;
  const isComplete = (BigInt(from.size) & (BigInt(from.size) - 1n)) === 0n;
  const hashes = isComplete ? [from.root, ...path] : path;
  if (!path.length) throw new Wrong("growth: the path is empty");
  let node = BigInt(from.size) - 1n;
  let last = BigInt(to.size) - 1n;
  while (node & 1n) {
    node >>= 1n;
    last >>= 1n;
  }
  let [old, grown] = [hashes[0], hashes[0]];
  for (const sibling of hashes.slice(1)) {
    if (last === 0n) throw new Wrong("growth: the path is too long");
    if (node & 1n || node === last) {
      old = await innerHash(sibling, old);
      grown = await innerHash(sibling, grown);
      while (!(node & 1n) && node) {
        node >>= 1n;
        last >>= 1n;
      }
    } else {
      grown = await innerHash(grown, sibling);
    }
    node >>= 1n;
    last >>= 1n;
  }
  if (last !== 0n || !isSame(old, from.root) || !isSame(grown, to.root)) {
    throw new Wrong(`the journal of ${to.size} blocks does not continue the one of ${from.size} seen before`);
  }
}

// --- signed checkpoints -------------------------------------------------------------------------

// Parses "<name>+<8 hex digits>+<base64 of type and key>" (C2SP signed-note).
export async function parseKey(text) {
  const parts = /^([^\s+]+)\+([0-9a-f]{8})\+([A-Za-z0-9+/=]+)$/.exec(text);
  if (!parts) throw new Wrong(`${text.slice(0, 80)} is no verifier key`);
  const bytes = fromBase64(parts[3], `the key of ${parts[1]}`);
  const key = { name: parts[1], type: bytes[0], bytes: bytes.subarray(1) };
  key.id = await keyId(key.name, key);
  expect(`id of the key ${key.name}`, key.id, parts[2]);
  return key;
}

export async function keyId(name, key) {
  return hexOf((await sha256(encoder.encode(`${name}\n`), [key.type], key.bytes)).subarray(0, 4));
}

function splitNote(note) {
  const middle = note.lastIndexOf("\n\n");
  if (middle < 0 || !note.endsWith("\n")) throw new Wrong("the checkpoint is no signed note");
  const signatures = note.slice(middle + 2, -1).split("\n").map((line) => {
    const parts = /^\u2014 ([^\s+]+) ([A-Za-z0-9+/=]+)$/.exec(line);
    if (!parts) throw new Wrong("the checkpoint has a line that is no signature");
    const bytes = fromBase64(parts[2], `the signature of ${parts[1]}`);
    return { name: parts[1], id: hexOf(bytes.subarray(0, 4)), bytes: bytes.subarray(4) };
  });
  return { text: note.slice(0, middle + 1), signatures };
}

async function isSigned(key, signature, message) {
  const imported = await crypto.subtle.importKey("raw", key.bytes, "Ed25519", false, ["verify"]);
  return crypto.subtle.verify("Ed25519", imported, signature, message);
}

// Verifies a note against the policy; returns its checkpoint with the cosigners and their times.
export async function openCheckpoint(note, policy, origins) {
  const { text, signatures } = splitNote(note);
  const [origin, size, root, ...rest] = text.split("\n");
  if (!rest.length || !/^(0|[1-9][0-9]{0,15})$/.test(size)) throw new Wrong("the note is no checkpoint");
  if (!origins.includes(origin)) throw new Wrong(`the checkpoint is of ${origin}, not of ${origins[0]}`);
  const message = encoder.encode(text);
  const signed = (name, id) => signatures.find((each) => each.name === name && each.id === id);

  let log;
  for (const key of policy.logs) {
    // One key signs for all ledgers of a cluster, under the name of each.
    const id = await keyId(origin, key);
    const signature = signed(origin, id);
    if (!signature) continue;
    if (!(await isSigned(key, signature.bytes, message))) throw new Wrong(`the signature of ${origin} does not hold`);
    log = { name: origin, id };
    break;
  }
  if (!log) {
    const found = signatures.map((each) => `${each.name}+${each.id}`).join(", ");
    throw new Wrong(`the log key that this browser trusts did not sign the checkpoint; signed by ${found}`);
  }

  const cosigners = new Map();
  for (const [name, key] of policy.witnesses) {
    const signature = key.type === COSIGNATURE && signed(key.name, key.id);
    if (!signature) continue;
    const time = numberOf(signature.bytes.subarray(0, 8));
    const cosigned = joined(encoder.encode(`cosignature/v1\ntime ${time}\n`), message);
    if (!(await isSigned(key, signature.bytes.subarray(8), cosigned))) {
      throw new Wrong(`the cosignature of ${key.name} does not hold`);
    }
    cosigners.set(name, time);
  }
  return { origin, size: Number(size), root: fromBase64(root, "the root"), log, cosigners };
}

// --- the state map ------------------------------------------------------------------------------

async function checkState(proof, ledgerId, table, key, stateRoot) {
  checkMembers(proof, "the state proof", ["bucket_depth", "rows", "siblings"], ["empty"]);
  const depth = proof.bucket_depth;
  if (!Number.isInteger(depth) || depth < 0 || depth > 256 || depth % 2) throw new Wrong("state map: depth");
  const rows = fromBase64(proof.rows, "the rows of the state map");
  if (rows.length % ROW_SIZE_BYTES || rows.length > BUCKET_ROWS_MAX * ROW_SIZE_BYTES) {
    throw new Wrong("state map: the bucket has no whole rows, or too many");
  }
  const named = encoder.encode(table);
  const ledger = Uint8Array.from(ledgerId.match(/../g), (pair) => parseInt(pair, 16));
  const place = await sha256([4], ledger, bigEndian(named.length, 4), named, encoder.encode(key));

  let found = null;
  let before = "";
  for (let at = 0; at < rows.length; at += ROW_SIZE_BYTES) {
    const row = rows.subarray(at, at + ROW_SIZE_BYTES);
    const hash = hexOf(row.subarray(0, 32));
    if (hash <= before) throw new Wrong("state map: rows are not in order");
    for (let bits = 0; bits < depth; bits += 2) {
      if (childAt(row, bits) !== childAt(place, bits)) throw new Wrong("state map: a row of another bucket");
    }
    if (hash === hexOf(place)) {
      found = { version: numberOf(row.subarray(32, 40)), seq: numberOf(row.subarray(40, 48)), leaf: row.subarray(48) };
    }
    before = hash;
  }

  const siblings = siblingsOf(proof, depth);
  const empty = new Uint8Array(32);
  if (depth && siblings.slice(0, 3).every((each) => isSame(each, empty))) {
    throw new Wrong("state map: a bucket that should not have been divided");
  }
  let node = rows.length ? await sha256([2, depth / 2], rows) : empty;
  for (let level = 0; level < depth / 2; level++) {
    const children = siblings.slice(3 * level, 3 * level + 3);
    children.splice(childAt(place, depth - 2 * level - 2), 0, node);
    node = await sha256([3], ...children);
  }
  if (!isSame(node, stateRoot)) throw new Wrong("the state map does not lead to the root in the seal");
  return found;
}

// The index of the child that the two bits of a hash at `bits` select.
const childAt = (hash, bits) => (hash[bits >> 3] >> (6 - (bits & 7))) & 3;

function siblingsOf(proof, depth) {
  const shown = hashesOf(proof.siblings, "the siblings of the state map");
  const count = (3 * depth) / 2;
  const bits = proof.empty === undefined ? new Uint8Array(Math.ceil(count / 8)) : fromBase64(proof.empty, "empty");
  if (bits.length !== Math.ceil(count / 8)) throw new Wrong("state map: marks of empty siblings");
  const all = [];
  for (let index = 0; index < count; index++) {
    const isEmpty = (bits[index >> 3] >> (7 - (index & 7))) & 1;
    all.push(isEmpty ? new Uint8Array(32) : shown.shift());
  }
  if (shown.length || all.includes(undefined)) throw new Wrong("state map: number of siblings");
  return all;
}

// --- claims -------------------------------------------------------------------------------------

// Checks proofs about one ledger. `accept` verifies a signed note and returns its checkpoint (trust.js).
export class Verifier {
  constructor(ledgerId, accept) {
    this.ledgerId = ledgerId;
    this.accept = accept;
  }

  // Verifies the newest revision under a key, or number `version`. `data` is the content in the answer.
  // `told` is called with a message for each check.
  async document({ proof, data, table, key, version }, told) {
    checkMembers(proof, "the proof", ["checkpoint", "document", "table"], ["seal"]);
    const evidence = { checkpoint: await this.accept(proof.checkpoint, told) };
    await this.#checkSeal(evidence, proof.seal);
    const named = await this.#table(evidence, proof.table, table);
    if (named.id === null || (named.state === "dropped" && version === undefined)) {
      checkMembers(proof.document, "the proof of nothing", []);
      told(named.id === null ? `There is no table ${table}.` : `Table ${table} is dropped.`);
      return { state: "missing" };
    }
    const entry = proof.document;
    if (version === undefined || entry.revision === undefined) {
      return this.#newest(evidence, entry, { table: named.id, key, data, version, approvals: named.approvals }, told);
    }
    checkMembers(entry, "the proof of the revision", ["revision"]);
    const found = await this.#revision(evidence, entry.revision, { table: named.id, key, data, approvals: named.approvals }, null, told);
    expect("version", version, found.version);
    told(`Version ${version} stands in block ${found.seq}: its Merkle path leads to the checkpoint.`);
    tellContent(found, told);
    return found;
  }

  // Verifies consecutive revisions of a key, newest first: from the newest one on, or those before version `before`.
  // `revisions` are those of the answer, which have the contents, principals and contexts.
  async history({ proof, revisions, table, key, before }, told) {
    checkMembers(proof, "the proof", ["checkpoint", "document", "table"], ["seal"]);
    const evidence = { checkpoint: await this.accept(proof.checkpoint, told) };
    await this.#checkSeal(evidence, proof.seal);
    const { id, approvals } = await this.#table(evidence, proof.table, table);
    if (id === null || !Array.isArray(revisions)) throw new Wrong("the node proves no history of this document");
    checkMembers(proof.document, "the proof of the history", before === undefined ? ["state", "revision"] : ["older"], ["older"]);
    const { older = [], ...newest } = proof.document;
    const shown = before === undefined ? [newest.revision, ...older] : older;
    expect("revisions with proofs", revisions.length, shown.length);
    const facts = [];
    let erasure;
    for (const [index, revision] of shown.entries()) {
      const subject = { table: id, key, data: revisions[index].data, approvals };
      const later = facts.at(-1);
      // An erasure is shown only with the first of its revisions.
      erasure = revision.erasure ?? erasure;
      const found = later === undefined && before === undefined
        ? await this.#newest(evidence, newest, subject, () => {})
        : await this.#revision(evidence, { ...revision, erasure }, subject, null, () => {});
      if (revision.place === undefined) throw new Wrong("a revision has no place in the journal");
      const following = later?.version ?? before;
      if (following !== undefined) expect(`version before ${following}`, following - 1, found.version);
      if (later !== undefined) expect(`block of version ${found.version}`, later.prev_seq, found.seq);
      facts.push({ ...found, ...(await provedAuthor(revision.place.header, revisions[index])) });
    }
    if (!facts.length) throw new Wrong("the node proves no history of this document");
    if (before === undefined) told(`The state map in block ${evidence.checkpoint.size - 1} names version ${facts[0].version} as the newest.`);
    return facts;
  }

  // Verifies a block: that its header is in the journal, and all that the header commits to.
  async block({ header, info, revisions, proof }, told) {
    checkMembers(proof, "the proof", ["checkpoint", "path"]);
    const evidence = { checkpoint: await this.accept(proof.checkpoint, told) };
    await this.#checkIncluded(evidence, header, proof.path, "block");
    told(`The header of block ${header.seq} is in the journal: its Merkle path leads to the checkpoint.`);
    expect("information of the block", header.info, hexOf(await sha256(encoder.encode(canonical(info)))));
    expect("revisions of the block", header.revision_count, revisions.length);
    const leaves = [];
    let opened = 0;
    for (const revision of revisions) {
      checkMembers(revision, "a revision", ["leaf"], ["salt", "data", "erased"]);
      checkMembers(revision.leaf, "a revision leaf", LEAF, Object.keys(revision.leaf ?? {}));
      await checkSignatures(this.ledgerId, revision.leaf, header.at, told);
      if (revision.salt !== undefined) {
        await checkCommitment(revision.leaf, revision.salt, revision.data);
        opened += 1;
      }
      leaves.push(await leafHash(canonical(revision.leaf)));
    }
    expect("root over the revisions", header.revision_root, hexOf(await rootOf(leaves)));
    for (const { leaf } of revisions) checkRecord(leaf, "a revision leaf", LEAF, ["signed"]);
    told(`Its revisions (${revisions.length}) hash to the root in the header.`);
    if (opened) told(`Salts and contents (${opened}) hash to the commitments in the revisions' leaves.`);
    return { seq: header.seq };
  }

  async #checkSeal(evidence, seal) {
    if (seal === undefined) return;
    checkMembers(seal, "the seal", ["header", "path"]);
    expect("kind of the last block", "seal", seal.header?.kind);
    expect("number of the seal", evidence.checkpoint.size - 1, seal.header.seq);
    await this.#checkIncluded(evidence, seal.header, seal.path, "seal");
    evidence.stateRoot = Uint8Array.from(seal.header.state_root.match(/../g), (pair) => parseInt(pair, 16));
  }

  async #checkIncluded(evidence, header, path, what) {
    checkHeader(header, this.ledgerId, what);
    const { size, root } = evidence.checkpoint;
    const leaf = await leafHash(canonical(header));
    await checkInclusion(leaf, header.seq, size, hashesOf(path, `the path of the ${what}`), root, what);
    checkRecord(header, `the header of the ${what}`, HEADER, { genesis: GENESIS, seal: SEAL }[header.kind]);
    expect(`format of the ${what}`, 1, header.format);
  }

  // A table is a document of the catalogue. Its id has its name and the block that created it. Without
  // `created_seq`, that is the block of this revision, or of the previous one if the table is dropped.
  async #table(evidence, entry, name) {
    const found = await this.#newest(evidence, entry, { table: CATALOGUE, key: name, inProof: true }, () => {});
    if (found.state === "missing") return { id: null };
    const { data, seq, prev_seq } = found;
    expect("name of the table", name, data?.name);
    const { state, created_seq = state === "active" ? seq : prev_seq } = data;
    if (state !== "active" && state !== "dropped") throw new Wrong(`table ${name} is neither active nor dropped`);
    checkCount(created_seq, `the block that created table ${name}`);
    if (created_seq > seq) throw new Wrong(`table ${name} is said to be created after block ${seq}`);
    return { id: `${name}@${created_seq}`, state, approvals: data.approvals };
  }

  async #newest(evidence, entry, subject, told) {
    checkMembers(entry, "the proof of the newest revision", ["state"], ["revision"]);
    if (!evidence.stateRoot) throw new Wrong("the proof lacks the seal that commits to the state map");
    const row = await checkState(entry.state, this.ledgerId, subject.table, subject.key, evidence.stateRoot);
    const seal = evidence.checkpoint.size - 1;
    if (row === null) {
      if (entry.revision !== undefined) throw new Wrong("a revision of a key that the state map does not have");
      told(`The state map in block ${seal} has no row for this key: there never was such a document.`);
      return { state: "missing" };
    }
    if (subject.version !== undefined) {
      if (row.version >= subject.version) throw new Wrong(`version ${subject.version} exists, and is not shown`);
      told(`The state map in block ${seal} says that version ${row.version} is the newest.`);
      return { state: "missing" };
    }
    if (entry.revision === undefined) throw new Wrong(`version ${row.version} exists, and is not shown`);
    const found = await this.#revision(evidence, entry.revision, subject, row, told);
    told(`It is the newest revision: the state map in block ${seal} names version ${row.version} of block ${row.seq}.`);
    tellContent(found, told);
    return found;
  }

  // `row` is the revision's row in the state map, if that was checked.
  async #revision(evidence, revision, subject, row, told) {
    checkMembers(revision, "the revision", ["leaf"], ["salt", "data", "place", "erasure"]);
    const { leaf, place, salt, erasure } = revision;
    checkMembers(leaf, "the revision leaf", LEAF, Object.keys(leaf ?? {}));
    expect("table of the leaf", subject.table, leaf.table);
    expect("key of the leaf", subject.key, leaf.key);
    const hash = await leafHash(canonical(leaf));
    if (row !== null && (!isSame(hash, row.leaf) || leaf.version !== row.version)) {
      throw new Wrong("the revision is not the one that the state map names");
    }
    let seq = row?.seq;
    if (place !== undefined) {
      seq = await this.#checkPlace(evidence, place, hash, row);
    } else if (row === null) {
      throw new Wrong("the revision has no place in the journal");
    }
    checkRecord(leaf, "the revision leaf", LEAF, ["signed"]);
    const signers = await checkSignatures(this.ledgerId, leaf, place?.header.at, told);
    checkApproved(subject.approvals, leaf, seq, signers);
    const data = subject.inProof ? revision.data : subject.data;
    if (!subject.inProof && revision.data !== undefined) throw new Wrong("the answer has the document twice");
    const found = { version: leaf.version, seq, prev_seq: leaf.prev_seq, at: place?.header.at, data };
    if (salt !== undefined) {
      await checkCommitment(leaf, salt, data);
      return { ...found, state: leaf.op === "put" ? "document" : "deleted" };
    }
    if (erasure === undefined) throw new Wrong("the content is withheld: its salt is missing");
    const erasedBy = await this.#checkErasure(evidence, erasure, leaf, seq);
    return { ...found, state: leaf.op === "put" ? "erased" : "deleted", erasedBy };
  }

  async #checkPlace(evidence, place, hash, row) {
    checkMembers(place, "the place of the revision", ["header", "path"], ["index", "leaf_path"]);
    await this.#checkIncluded(evidence, place.header, place.path, "block");
    expect("kind of the block", "tx", place.header.kind);
    if (row !== null) expect("block of the revision", row.seq, place.header.seq);
    // The path within the block may be omitted if the state map names leaf and block.
    if (row === null || place.index !== undefined || place.leaf_path !== undefined) {
      const root = Uint8Array.from(place.header.revision_root.match(/../g), (pair) => parseInt(pair, 16));
      const path = hashesOf(place.leaf_path ?? "", "the path of the leaf");
      await checkInclusion(hash, place.index, place.header.revision_count, path, root, "revision");
    }
    return place.header.seq;
  }

  async #checkErasure(evidence, shown, leaf, seq) {
    checkMembers(shown, "the erasure", ["header", "info", "path"]);
    const { header, info, path } = shown;
    await this.#checkIncluded(evidence, header, path, "erasure");
    expect("kind of the erasure's block", "erasure", header.kind);
    expect("information of the erasure", header.info, hexOf(await sha256(encoder.encode(canonical(info)))));
    const { table, key, versions } = info.erasure;
    const isNamed = versions.some(([first, last]) => first <= leaf.version && leaf.version <= last);
    if (table !== leaf.table || key !== leaf.key || !isNamed || header.seq <= seq) {
      throw new Wrong("the erasure does not name this revision");
    }
    return header.seq;
  }
}

// The principal and the context of a revision, each only if it is proved, as in stele/verify/authors.py.
async function provedAuthor(header, { context, author_proof: proof = {} }) {
  if (proof.info !== undefined) {
    expect(`information of block ${header.seq}`, header.info, hexOf(await sha256(encoder.encode(canonical(proof.info)))));
  }
  if (context !== undefined) {
    const what = `the context of block ${header.seq}`;
    checkMembers(proof.context, `the proof of ${what}`, ["table", "salt", "index", "leaf_path"]);
    const { table, salt, index, leaf_path } = proof.context;
    expect(`table of ${what}`, CONTEXTS, table.split("@")[0]);
    const leaf = { commitment: await commitmentOf(salt, context), key: header.tx, op: "put", prev_seq: null, table, version: 0 };
    const root = Uint8Array.from(header.revision_root.match(/../g), (pair) => parseInt(pair, 16));
    await checkInclusion(await leafHash(canonical(leaf)), index, header.revision_count, hashesOf(leaf_path, what), root, what);
  }
  return { principal: proof.info?.by, context };
}

function tellContent(found, told) {
  if (found.state === "document") told("Salt and content hash to the commitment in the revision's leaf.");
  if (found.state === "deleted") told("The revision is a deletion.");
  if (found.state === "erased") told(`Block ${found.erasedBy} erased the content.`);
}

async function checkCommitment(leaf, salt, data) {
  if ((leaf.op === "put") !== (data !== undefined)) throw new Wrong("a document without content, or a deletion with some");
  if ((await commitmentOf(salt, data)) !== leaf.commitment) {
    throw new Wrong("the content was changed: it does not hash to the commitment in the revision's leaf");
  }
}

async function commitmentOf(salt, data) {
  if (!/^[0-9a-f]{64}$/.test(salt)) throw new Wrong("the salt is not 32 bytes");
  const salted = Uint8Array.from(salt.match(/../g), (pair) => parseInt(pair, 16));
  return hexOf(await sha256(salted, data === undefined ? new Uint8Array() : encoder.encode(canonical(data))));
}

// The Merkle root of a block's revisions; for none, the hash of the empty string.
async function rootOf(leaves) {
  if (!leaves.length) return sha256();
  let level = leaves;
  while (level.length > 1) {
    const above = [];
    for (let index = 0; index < level.length; index += 2) {
      const isPair = index + 1 < level.length;
      above.push(isPair ? await innerHash(level[index], level[index + 1]) : level[index]);
    }
    level = above;
  }
  return level[0];
}
