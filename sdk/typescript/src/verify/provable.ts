/** Provable indexes: their definitions, and the entry that a document has in one. */

import { toHex, utf8 } from "../format/bytes.js";
import { encodeKey } from "../format/index-keys.js";
import type { JsonObject } from "../format/json.js";
import { checkApproved, checkDemands, type RequiredSigners, signedSinceSeq } from "./approvals.js";
import { provedTable, type Table } from "./catalogue.js";
import type { Checkpoint } from "./checkpoint.js";
import {
  amountOf,
  Declaration,
  type Field,
  fieldAt,
  keyValue,
  parsePath,
  type Step,
  valueAt,
} from "./declaration.js";
import { EntryVerifier } from "./entry.js";
import { brief, ensure, expect } from "./errors.js";
import type { Journal } from "./journal.js";
import type { Entry, Place } from "./proof-shape.js";
import type { Head } from "./range-shape.js";
import { Leaf, tableName } from "./records.js";
import { count, flag, hash, list, object, optional, readProved, struct, text } from "./shape.js";
import { signersOfLeaf } from "./signatures.js";

const RootDocument = struct({ erased: count, root: hash });

const IndexDefinition = struct({
  name: text,
  created_seq: count,
  fields: list(text),
  unique: flag,
  roots: optional(text),
  sum: optional(text),
});

export interface IndexedField {
  path: Step[];
  field: Field;
}

/** An index with the declarations of its fields, which are parts of `document`. */
export interface Layout {
  name: string;
  document: Field;
  fields: IndexedField[];
  sum: IndexedField | undefined;
}

/** An index whose definition and root are current as of `checkpoint`. */
export interface ProvenIndex extends Layout {
  checkpoint: Checkpoint;
  createdSeq: number;
  root: string;
  /** Documents of the table that the index lacks, because their newest revision is erased. */
  erased: number;
  /** The block that wrote the root. */
  rootSeq: number;
  /** Undefined unless the reader demands signatures on the table. */
  signedSinceSeq: number | undefined;
  /** Checks the table and signatures of a leaf whose hash is proved. */
  admit(leaf: JsonObject, place: Place | undefined): Promise<Leaf>;
}

/** Proves a table, the definition of its index, and the index's root as current under one seal. */
export async function provedIndex(
  journal: Journal,
  head: Head,
  name: string,
  index: string,
  demands: readonly RequiredSigners[],
): Promise<ProvenIndex> {
  const table = await provedTable(journal, head.table, name);
  ensure(table?.state === "active" && table.entry, "mismatch", `the proof shows no table ${brief(name)}`);
  const listed = list(object)(table.entry.indexes ?? [], "indexes").find((each) => each.name === index);
  const definition = readProved(optional(IndexDefinition), listed, "index");
  ensure(
    definition?.roots && 0 < definition.created_seq && definition.created_seq < journal.checkpoint.size,
    "mismatch",
    `the proof shows no provable index ${brief(index)}`,
  );
  const roots = await provedTable(journal, head.root.table, tableName(definition.roots));
  ensure(
    roots?.id === definition.roots && roots.state === "active" && roots.entry?.system === true,
    "mismatch",
    "the root is not in the system table that the index names",
  );
  const createdSeq = definition.created_seq;
  const root = await new EntryVerifier(journal, head.root.document, roots.id, String(createdSeq)).newest();
  ensure(root?.data, "incomplete", `the proof shows no root of index ${brief(index)}`);
  return {
    ...layoutOf(definition, documentField(table.declaration)),
    ...readProved(RootDocument, root.data, "root"),
    checkpoint: journal.checkpoint,
    createdSeq,
    rootSeq: root.seq,
    signedSinceSeq: signedSinceSeq(demands, name),
    admit: (leaf, place) => admitted(journal, table, demands, leaf, place),
  };
}

/** Without its place, a leaf counts as one of the newest block, to which all rules apply. */
async function admitted(
  journal: Journal,
  table: Table,
  demands: readonly RequiredSigners[],
  shown: JsonObject,
  place: Place | undefined,
): Promise<Leaf> {
  const leaf = readProved(Leaf, shown, "leaf");
  expect("table of the leaf", table.id, leaf.table);
  const entry = { revision: { leaf: shown, place } } as Entry;
  const placed = place && (await new EntryVerifier(journal, entry, table.id, leaf.key).version(leaf.version));
  const revision = placed ?? {
    op: leaf.op,
    seq: journal.checkpoint.size - 1,
    signers: await signersOfLeaf(journal.ledgerId, leaf, null),
  };
  await checkApproved(table.approvals, revision);
  await checkDemands(demands, tableName(table.id), revision);
  return leaf;
}

export function documentField(declaration: unknown): Field {
  return { type: "OBJECT", fields: readProved(Declaration, declaration ?? {}, "declaration").fields };
}

export function layoutOf(
  { name, fields, sum }: { name: string; fields: string[]; sum?: string | undefined },
  document: Field,
): Layout {
  const indexed = (written: string) => {
    const path = parsePath(written);
    const field = fieldAt(document, path);
    ensure(field, "malformed", `field ${brief(written)} of index ${brief(name)} is not declared`);
    return { path, field };
  };
  return { name, document, fields: fields.map(indexed), sum: sum === undefined ? undefined : indexed(sum) };
}

/** The beginning of a document's key in an index of these fields. */
export function valuesKey(fields: IndexedField[], data: JsonObject): string {
  const values = fields.map(({ path, field }) => {
    const stored = valueAt(data, path) ?? null;
    const value = stored === null ? null : keyValue(field, stored);
    ensure(value !== undefined, "mismatch", `field ${field.name} of a row is not a valid ${field.type}`);
    return encodeKey(value);
  });
  return values.join("");
}

/** A document's key in the tree, and its amount in units. */
export function entryOf({ fields, sum }: Layout, key: string, data: JsonObject) {
  const amount = sum ? amountOf(sum.field, valueAt(data, sum.path)) : 0n;
  ensure(amount !== undefined, "mismatch", "a row has no amount of the declared type");
  return { treeKey: `${valuesKey(fields, data)}${toHex(utf8(key))}00`, amount };
}
