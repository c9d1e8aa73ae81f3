/** The complete result of a statement, computed from a range proof alone. */

import { canonical, isObject, type Json, type JsonObject } from "../format/json.js";
import { decimalText } from "../format/values.js";
import { type Field, fieldAt, inDeclaredForm, valueAt } from "./declaration.js";
import { provable } from "./errors.js";
import { type Nodes, type ProvenRow, RangeVerifier, type Total } from "./index-range.js";
import type { ProvenIndex } from "./provable.js";
import { type Plan, planOn, requestOf, timesAsText } from "./query-plan.js";
import type { RangeRequest } from "./range-shape.js";
import type { Statement } from "./statement.js";

/** A row as the API has it. Decimals are text, and the sum of an INT is a bigint beyond ±(2^53-1). */
export type Row = Record<string, Json | bigint>;

/** The rows of a statement, from the proof that `planQuery` asked for. They are complete at their end. */
export async function* verifyQuery(
  statement: Statement,
  index: ProvenIndex,
  request: RangeRequest,
  nodes: Nodes,
): AsyncGenerator<Row> {
  const plan = planOn(statement, index);
  const derived = requestOf(statement, plan, index.signedSinceSeq);
  provable(canonical(request) === canonical(derived), "the index has changed since the request: try again");
  const verifier = new RangeVerifier(index, request);
  let left = statement.isTotal ? 0 : (statement.limit ?? Infinity);
  for await (const row of verifier.rows(nodes)) {
    if (left-- <= 0) continue;
    checkOrder(plan, row, statement.limit !== undefined);
    checkPaths(statement, row);
    yield projected(statement, index.document, row.data);
  }
  if (statement.isTotal) yield totalRow(statement, index, verifier.totals[0]);
}

/** The declared types of a statement's rows. */
export function rowField({ columns }: Statement, document: Field): Field {
  if (!columns.length) return document;
  const fields = columns.flatMap(({ kind, name, path }) => {
    const field = kind !== "count" && fieldAt(document, path);
    return field ? { ...field, name } : [];
  });
  return { type: "OBJECT", fields };
}

/** With a limit, a time that is not shown could belong before any text that begins with a digit. */
export function checkOrder({ sorted }: Plan, { data }: ProvenRow, isLimited: boolean): void {
  for (const { field, path } of sorted) {
    const misplaced = isLimited ? /^\d/ : /^\d{4}(?:T|-\d\d(?:T|-\d\d[T\s]))/;
    provable(field.type !== "STRING" || !misplaced.test(String(valueAt(data, path))), timesAsText(field));
  }
}

/** As on a node, a path must not take a field of an array or a scalar. */
function checkPaths({ columns }: Statement, { key, data }: ProvenRow): void {
  for (const { name, path } of columns) {
    for (let length = 1; length < path.length; length++) {
      const outer = valueAt(data, path.slice(0, length)) ?? null;
      provable(
        outer === null || isObject(outer),
        `document ${JSON.stringify(key)}, column ${name}: the path takes a field of a value that is not an ` +
          "object. Select the whole value",
      );
    }
  }
}

export function projected({ columns }: Statement, document: Field, data: JsonObject): Row {
  const whole = inDeclaredForm(document, data) as JsonObject;
  if (!columns.length) return whole;
  return Object.fromEntries(
    columns.map(({ name, path }) => [name, valueAt(whole, path)]).filter(([, value]) => value !== undefined),
  );
}

export function totalRow(
  { columns }: Statement,
  { sum }: ProvenIndex,
  { count, units }: Total = { count: 0, units: 0n },
): Row {
  const whole = Number.isSafeInteger(Number(units)) ? Number(units) : units;
  const amount = sum?.field.type === "DECIMAL" ? decimalText(units, sum.field.scale ?? 0) : whole;
  return Object.fromEntries(
    columns.map(({ kind, name }) => [name, kind === "count" ? count : count ? amount : null]),
  );
}
