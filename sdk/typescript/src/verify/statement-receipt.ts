/** Checks the rows that the receipt of a statement claims. Its proof may show more than the statement reads. */

import type { IndexRange } from "../format/index-keys.js";
import { isObject, type Json } from "../format/json.js";
import type { Checkpoint } from "./checkpoint.js";
import { ensure, expect, provable } from "./errors.js";
import { contains, type ProvenRow, RangeVerifier, sumOf, type Total } from "./index-range.js";
import type { ProofVerifier } from "./proof.js";
import { valuesKey } from "./provable.js";
import { checkOrder, projected, totalRow } from "./query.js";
import { type Plan, planOn } from "./query-plan.js";
import { RangeRequest } from "./range-shape.js";
import type { Receipt } from "./receipt.js";
import { list, object, struct, text } from "./shape.js";
import { parseStatement, type Statement } from "./statement.js";

const PARTS_MAX = 64;
const OTHER_RANGE = "the proof is of another range than the statement reads";

const StatementProof = struct({
  parts: list(
    struct({ table: text, index: text, request: RangeRequest, head: object, nodes: list(object) }),
    PARTS_MAX,
  ),
});

/** What a proof shows of the range that a statement reads. */
interface Shown {
  rows: ProvenRow[];
  /** Undefined if a limit has ended the proof. */
  total: Total | undefined;
}

export async function verifyStatement(receipt: Receipt, verifier: ProofVerifier): Promise<Checkpoint> {
  const [part, other] = StatementProof(receipt.proof, "proof").parts;
  ensure(part, "incomplete", "the receipt has no proof");
  const statement = parseStatement(receipt.statement ?? "", receipt.parameters, receipt.types);
  provable(!other && part.request.ranges.length <= 1, "the receipt has several ranges: use `stele verify`");
  expect("table", statement.table, part.table);
  const index = await verifier.index(part.head, part.table, part.index);
  expect("erased documents", index.erased, receipt.erased ?? null);
  const ranges = new RangeVerifier(index, part.request);
  const all: ProvenRow[] = [];
  for await (const row of ranges.rows(part.nodes)) all.push(row);

  const plan = planOn(statement, index);
  const { rows, total } = narrowed({ rows: all, total: ranges.totals[0] }, part.request, statement, plan);
  for (const row of rows) checkOrder(plan, row, !total);
  const proved = statement.isTotal
    ? [{ rank: "", row: totalRow(statement, index, total) }]
    : rows.map(({ data }) => ({
        rank: valuesKey(plan.sorted, data),
        row: projected(statement, index.document, data),
      }));
  const claimed = receipt.rows ?? [];
  expect("number of rows", Math.min(proved.length, statement.limit ?? Infinity), claimed.length);
  checkClaims(claimed, proved);
  return index.checkpoint;
}

/** The part of a proof that the statement reads, in the statement's order. */
function narrowed(shown: Shown, request: RangeRequest, { isTotal, limit }: Statement, plan: Plan): Shown {
  const [wanted, range] = [plan.range, request.ranges[0]];
  if (wanted.high && wanted.low >= wanted.high) return { rows: [], total: { count: 0, units: 0n } };
  ensure(range && covers(range, wanted), "mismatch", OTHER_RANGE);
  if (!request.rows) {
    ensure(isTotal && covers(wanted, range), "mismatch", OTHER_RANGE);
    return shown;
  }
  const rows = shown.rows.filter((each) => contains(wanted, each.treeKey));
  const isReversed = plan.sorted.length > 0 && (request.descending ?? false) !== plan.descending;
  if (!shown.total) {
    ensure(
      !isTotal && !isReversed && rows.length >= (limit ?? Infinity),
      "incomplete",
      "the proof ends before the statement's last row",
    );
    return { rows, total: undefined };
  }
  const total = { count: rows.length, units: sumOf(rows.map((each) => each.amount)) };
  return { rows: isReversed ? rows.reverse() : rows, total };
}

function covers(outer: IndexRange, inner: IndexRange): boolean {
  return outer.low <= inner.low && (!outer.high || (inner.high !== "" && inner.high <= outer.high));
}

/** Rows of the same rank in ORDER BY may come in any order. */
function checkClaims(claimed: Json[], proved: { rank: string; row: object }[]): void {
  const unclaimed = new Map<string, number>();
  for (const { rank, row } of proved) {
    const name = portable([rank, row]);
    unclaimed.set(name, (unclaimed.get(name) ?? 0) + 1);
  }
  for (const [at, row] of claimed.entries()) {
    const name = portable([proved[at]?.rank, row]);
    const left = unclaimed.get(name);
    ensure(left, "mismatch", `row ${at + 1} is not what the proof shows`);
    unclaimed.set(name, left - 1);
  }
}

/** JSON with sorted members. As in receipts, a number beyond ±(2^53-1) is a text. */
function portable(whole: unknown): string {
  return JSON.stringify(whole, (_, value: unknown) => {
    if (isObject(value))
      return Object.fromEntries(
        Object.keys(value)
          .sort()
          .map((name) => [name, value[name]]),
      );
    const isLarge = typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER;
    return isLarge || typeof value === "bigint" ? String(value) : value;
  });
}
