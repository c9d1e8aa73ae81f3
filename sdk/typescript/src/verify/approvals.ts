/** The signatures that a table's rules, or the reader, demand on revisions. */

import { isLedgerName, isName } from "../format/names.js";
import { ensure } from "./errors.js";
import { Signed } from "./records.js";
import { count, list, matching, oneOf, optional, struct, text } from "./shape.js";
import { identitiesOf } from "./signatures.js";

/** Signatures that a reader demands on a table's revisions, regardless of the table's rules. */
export interface RequiredSigners {
  /** Its case is ignored, as in queries: a table `Orders` could otherwise stand in for `orders`. */
  table: string;
  keys: readonly string[];
  /** How many of the keys must sign; 1 by default. */
  required?: number | undefined;
  /** All ledgers by default. */
  ledger?: string | undefined;
  /** Revisions of earlier blocks need no signature. */
  sinceSeq?: number | undefined;
}

// A misspelled member or a table's id would match nothing, and so demand nothing.
const requiredSigners = struct({
  table: matching(isName, "the name of a table"),
  keys: list(text),
  required: optional(count),
  ledger: optional(matching(isLedgerName, "the name of a ledger")),
  sinceSeq: optional(count),
});

export type Approvals = ReturnType<typeof Approvals>;
export const Approvals = struct({
  since: count,
  rules: optional(
    list(struct({ operation: oneOf("put", "delete", "erase"), required: count, approvers: list(text) })),
  ),
  signed: optional(Signed),
});

interface SignedRevision {
  op: string;
  seq: number;
  signers: readonly string[];
}

/** Validates the reader's demands, and returns those that apply to a ledger. */
export async function demandsOn(
  ledger: string,
  signers: readonly RequiredSigners[],
): Promise<RequiredSigners[]> {
  const demands = list(requiredSigners)(signers, "signers");
  for (const { keys, required = 1 } of demands) {
    const { size } = await identitiesOf(keys);
    ensure(0 < required && required <= size, "invalid-policy", `cannot require ${required} of ${size} keys`);
  }
  return demands.filter((each) => (each.ledger ?? ledger) === ledger);
}

/** The block from which all demands on a table apply; undefined if there are none. */
export function signedSinceSeq(demands: readonly RequiredSigners[], table: string): number | undefined {
  const own = demands.filter((each) => each.table.toLowerCase() === table.toLowerCase());
  return own.length ? Math.max(...own.map((each) => each.sinceSeq ?? 0)) : undefined;
}

export async function checkDemands(
  demands: readonly RequiredSigners[],
  table: string,
  revision: SignedRevision,
): Promise<void> {
  for (const { table: name, keys, required = 1, sinceSeq = 0 } of demands) {
    if (name.toLowerCase() === table.toLowerCase() && revision.seq >= sinceSeq)
      await checkSigned(required, keys, revision);
  }
}

export async function checkApproved(
  approvals: Approvals | undefined,
  revision: SignedRevision,
): Promise<void> {
  if (!approvals || revision.seq < approvals.since) return;
  const rule = approvals.rules?.find((each) => each.operation === revision.op);
  if (rule) await checkSigned(rule.required, rule.approvers, revision);
}

async function checkSigned(
  required: number,
  keys: readonly string[],
  { seq, signers }: SignedRevision,
): Promise<void> {
  const signed = await identitiesOf(signers);
  const found = [...(await identitiesOf(keys))].filter((each) => signed.has(each)).length;
  const names = keys.map((each) => each.split("+")[0]).join(", ");
  ensure(
    found >= required,
    "unapproved",
    `the revision of block ${seq} has ${found} of the ${required} signatures needed from ${names}`,
  );
}
