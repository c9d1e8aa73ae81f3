// Proofs of what has happened since a page was made. A node's word alone never makes a badge Changed.

import { ask } from "./requests.js";
import { Changed, Wrong } from "./shown.js";

export function checkRecent({ size }, floorSeq) {
  if (size <= floorSeq) throw new Wrong(`the proof is from before block ${floorSeq}, which this browser has seen`);
}

// Proves the newest revision under a key, or number `version`: now, or as of block `seq`.
export async function provedDocument({ checker, cosigners, path, floorSeq }, { table, key, version, seq }, told = () => {}) {
  const address = `${path}/tables/${encodeURIComponent(table)}/documents/${encodeURIComponent(key)}/proof`;
  const { proof, data } = await ask(address, { cosigners, version, as_of_seq: seq });
  const moment = seq === undefined ? undefined : { seq };
  const proved = await checker.document({ proof, data, table, key, version, moment }, told);
  checkRecent(proved.checkpoint, seq ?? floorSeq);
  return { ...proved, data };
}

export async function isErasedSince(context, question) {
  return (await provedDocument(context, question)).found.erasedBy > context.readSeq;
}

// Throws Changed if the table was dropped or created after block `seq`. The proof of any key has its table's entry.
export async function checkTableStands(context, table, seq) {
  const { table: id, tableState, entrySeq } = await provedDocument(context, { table, key: "-" });
  const changedSeq = tableState === "dropped" ? entrySeq : Number(id?.split("@").at(-1));
  if (changedSeq > seq) throw new Changed(`table ${table} was dropped or replaced since this page was made: load it again`);
}
