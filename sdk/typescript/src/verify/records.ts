/** The records of a journal, and their hashes (docs/reference/formats.md). */

import { type Bytes, fromHex, sha256, toHex, utf8 } from "../format/bytes.js";
import { canonical, type JsonObject } from "../format/json.js";
import { decoded, ensure, expect } from "./errors.js";
import {
  count,
  hash,
  id,
  list,
  nullable,
  oneOf,
  optional,
  pair,
  readProved,
  struct,
  text,
  time,
} from "./shape.js";

export type Header = ReturnType<typeof Header>;
export const Header = struct({
  format: oneOf(1),
  kind: oneOf("tx", "genesis", "seal", "erasure", "correction"),
  at: time,
  info: hash,
  ledger: id,
  prev: text,
  revision_count: count,
  revision_root: hash,
  seq: count,
  tx: id,
  codec: optional(text),
  hash_profile: optional(text),
  name: optional(text),
  corrections: optional(list(pair(count, time))),
  state_root: optional(hash),
});

export type Signature = ReturnType<typeof Signature>;
const Signature = struct({
  key: text,
  signature: text,
  authenticator_data: optional(text),
  client_data: optional(text),
});

export type Signed = ReturnType<typeof Signed>;
export const Signed = struct({ signatures: list(Signature), expires: optional(time), nonce: optional(text) });

export type Information = ReturnType<typeof Information>;
const Information = struct({
  by: text,
  correction: optional(struct({ previous_at: text, reason: text })),
  erasure: optional(struct({ key: text, reason: text, table: text, versions: list(pair(count, count)) })),
  idempotency_key: optional(text),
  qldb: optional(text),
  signed: optional(Signed),
  statements: optional(list(struct({ digest: text, text }))),
});

export type Leaf = ReturnType<typeof Leaf>;
export const Leaf = struct({
  op: oneOf("put", "delete"),
  commitment: hash,
  key: text,
  prev_seq: nullable(count),
  table: text,
  version: count,
  signed: optional(Signed),
});

/** The name in the id of a table, "<name>@<block that created it>". */
export function tableName(tableId: string): string {
  return tableId.replace(/@.*/s, "");
}

export function canonicalBytes(value: object): Bytes {
  return decoded("hashed JSON", () => utf8(canonical(value)));
}

/** The hash of a header or a revision leaf in its Merkle tree. */
export function leafHash(record: JsonObject): Promise<Bytes> {
  return sha256([0], canonicalBytes(record));
}

export async function commitmentOf(salt: string, data: JsonObject | undefined): Promise<string> {
  return toHex(await sha256(fromHex(salt), data === undefined ? [] : canonicalBytes(data)));
}

/** Checks the content of a revision, unless it is withheld together with its salt. */
export async function checkContent(
  leaf: Leaf,
  salt: string | undefined,
  data: JsonObject | undefined,
): Promise<void> {
  if (salt === undefined) {
    ensure(data === undefined, "malformed", "data lacks the salt of its commitment");
    return;
  }
  ensure(
    (leaf.op === "put") === (data !== undefined),
    "malformed",
    "data belongs to a put, and to nothing else",
  );
  ensure(
    (await commitmentOf(salt, data)) === leaf.commitment,
    "mismatch",
    "the content was changed: it does not hash to the commitment in the revision's leaf",
  );
}

/** The information that a proved header commits to. */
export async function provedInformation(header: Header, info: JsonObject): Promise<Information> {
  expect(`information of block ${header.seq}`, header.info, toHex(await sha256(canonicalBytes(info))));
  return readProved(Information, info, "info");
}
