/** PartiQL statements, with their rows in one list or streamed. */

import type { Channel } from "./channel.js";
import { Decimal } from "./decimal.js";
import { decode, listOf, type Types, withTypes } from "./decoding.js";
import { encode, encodeBody, idempotencyKeyOf } from "./encoding.js";
import { errorOf, invalid, malformed } from "./errors.js";
import { notify } from "./notices.js";
import type { QueryOptions, RowsOptions } from "./options.js";
import type { Target } from "./read-set.js";
import { viewQuery } from "./reads.js";
import type { QueryResult } from "./results.js";
import type { Request } from "./transport.js";

export const QUERY_TIMEOUT_MS = 40_000;
const ASKED_TIMEOUT_MS_MAX = 86_400_000;
const TOKEN = /--[^\r\n]*|\/\*.*?(?:\*\/|$)|('[^']*'|"[^"]*"|`[^`]*`|[\p{L}\p{N}_$]+|\S)/gsu;
const BEFORE_TABLE = new Set(["FROM", "HISTORY", "INTO", "JOIN", "UPDATE", "USING"]);

interface ServedRows {
  rows: unknown;
  read_seq: number;
  erased?: number;
  /** The types of the rows from each index on. */
  types?: Record<number, Types>;
  warnings?: string[];
  notices?: string[];
}

interface Line {
  row?: unknown;
  types?: Types;
  rows?: number;
  read_seq: number;
  documents_read?: number;
  erased?: number;
  warnings?: string[];
  notices?: string[];
  problem?: unknown;
}

/** What a statement changes, which decides how it can be repeated. */
export function effectOf(statement: string): "nothing" | "documents" | "tables" {
  const verb = verbOf(statement);
  if (["CREATE", "ALTER", "DROP", "UNDROP"].includes(verb)) return "tables";
  return ["INSERT", "UPDATE", "FROM", "DELETE"].includes(verb) ? "documents" : "nothing";
}

/** The first word, or the first one after the queries of a WITH. */
function verbOf(statement: string): string {
  let depth = 0;
  let previous = "";
  for (const [, token] of statement.matchAll(TOKEN)) {
    if (token === undefined) continue;
    const word = token.toUpperCase();
    if (previous === "" ? word !== "WITH" : depth === 0 && previous === ")" && word !== ",") return word;
    depth += Number(word === "(") - Number(word === ")");
    previous = word;
  }
  return "";
}

/** The tables that a statement may name. An alias or a field can be among them. */
export function targetsOf(statement: string): Target[] {
  const names = new Set<string>();
  let previous = "";
  let isInSources = false;
  for (const [, token] of statement.matchAll(TOKEN)) {
    if (token === undefined || token === "(") continue;
    if (BEFORE_TABLE.has(previous) || (previous === "," && isInSources)) names.add(token.replaceAll('"', ""));
    previous = token.toUpperCase();
    isInSources ||= previous === "FROM";
  }
  return [...names].map((table) => ({ table }));
}

export function checkStatement(statement: string, parameters: readonly unknown[]): void {
  if (typeof statement !== "string" || !Array.isArray(parameters)) {
    throw invalid("give a statement as a string, and its parameters as an array");
  }
  encode(parameters, "parameters"); // Refuses a cycle, which decimalsIn would follow.
}

export function statementRequest(
  statement: string,
  parameters: readonly unknown[],
  strict?: boolean,
): Request {
  checkStatement(statement, parameters);
  const body = encodeBody({ statement, parameters, types: decimalsIn(parameters), strict });
  return { method: "POST", path: "/query", body, attemptTimeoutMs: QUERY_TIMEOUT_MS };
}

/** The request of a statement that asks the node for time. A cosigned query may run twice. */
export function withTimeout(request: Request, { queryTimeoutMs }: QueryOptions): Request {
  if (queryTimeoutMs === undefined) return request;
  if (typeof queryTimeoutMs !== "number" || !(queryTimeoutMs >= 0 && queryTimeoutMs <= ASKED_TIMEOUT_MS_MAX))
    throw invalid(`queryTimeoutMs must be 0 to ${ASKED_TIMEOUT_MS_MAX}, not ${queryTimeoutMs}`);
  const query = { ...request.query, timeout_s: queryTimeoutMs / 1000 };
  return { ...request, query, extraWaitMs: 2 * (queryTimeoutMs || ASKED_TIMEOUT_MS_MAX) };
}

function queryRequest(statement: string, parameters: readonly unknown[], options: QueryOptions): Request {
  const request = { ...statementRequest(statement, parameters, options.strict), query: viewQuery(options) };
  const timed = withTimeout(request, options);
  return effectOf(statement) === "nothing" ? timed : { ...timed, extraWaitMs: 0 };
}

/** A Decimal is a number alone or in an array. In an object, it is a string, as in `put`. */
export function decimalsIn(value: unknown): Types {
  if (value instanceof Decimal) return "decimal";
  if (!Array.isArray(value)) return undefined;
  const found = Object.entries(value.map(decimalsIn)).filter(([, types]) => types);
  return found.length ? Object.fromEntries(found) : undefined;
}

export function queryResult<T>(channel: Channel, served: ServedRows): QueryResult<T> {
  const { types = {}, warnings = [], notices = [], erased } = served;
  let current: Types;
  const rows = listOf(served.rows).map((row, index) => {
    if (index in types) current = types[index];
    return withTypes(row, current) as T;
  });
  for (const warning of warnings) channel.binding.warn(warning);
  for (const notice of notices) notify(channel, notice);
  return {
    rows,
    warnings: [...warnings, ...notices],
    readSeq: served.read_seq,
    complete: false,
    ...(erased === undefined ? {} : { erased }),
  };
}

export async function query<T>(
  channel: Channel,
  statement: string,
  parameters: readonly unknown[],
  options: QueryOptions,
): Promise<QueryResult<T>> {
  const request = queryRequest(statement, parameters, options);
  const effect = effectOf(statement);
  if (effect === "documents") {
    const idempotencyKey = idempotencyKeyOf(options.idempotencyKey);
    const targets = targetsOf(statement);
    return queryResult(
      channel,
      await channel.write({ ...request, expects: "rows", idempotencyKey, targets }, options),
    );
  }
  if (options.idempotencyKey !== undefined)
    throw invalid("idempotencyKey is only for statements that write documents");
  if (effect !== "nothing")
    return queryResult(channel, await channel.writeAtMostOnce({ ...request, expects: "rows" }, options));
  if (!request.extraWaitMs) return queryResult(channel, await channel.call(request, options));
  // The fetch of Node.js gives up after five silent minutes, and a stream reports its progress.
  const found: T[] = [];
  for await (const line of linesOf(channel, request, options)) {
    if (line.row === undefined)
      return { ...queryResult(channel, { ...line, rows: [] } as ServedRows), rows: found };
    found.push(line.row as T);
  }
  throw malformed("the response has no last line");
}

export async function* rows<T>(
  channel: Channel,
  statement: string,
  parameters: readonly unknown[],
  options: RowsOptions,
): AsyncGenerator<T> {
  const request = queryRequest(statement, parameters, options);
  if (effectOf(statement) !== "nothing") {
    yield* (await query<T>(channel, statement, parameters, options)).rows;
    return;
  }
  for await (const line of linesOf(channel, request, options)) {
    if (line.row !== undefined) yield line.row as T;
    if (line.erased !== undefined) options.onErased?.(line.erased);
    for (const warning of line.warnings ?? []) channel.binding.warn(warning);
    for (const notice of line.notices ?? []) notify(channel, notice);
  }
}

/** The lines of a streamed answer: those with a row, which has its types, and then the last line. */
async function* linesOf(channel: Channel, request: Request, options: QueryOptions): AsyncGenerator<Line> {
  const { extraWaitMs = 0 } = request;
  const headers = { Accept: "application/x-ndjson", ...(extraWaitMs ? { "Stele-Progress": "true" } : {}) };
  const stream = await channel.open({ ...request, headers }, options, QUERY_TIMEOUT_MS + extraWaitMs);
  try {
    let count = 0;
    let types: Types;
    for await (const text of stream.lines) {
      const line = decode<Line>(text);
      if (line.problem) throw errorOf(line.problem);
      if (line.documents_read !== undefined) continue;
      if (line.row === undefined) {
        if (line.rows !== count) throw malformed(`the response has ${count} rows of ${line.rows}`);
        yield line;
        return;
      }
      if (line.types !== undefined) types = line.types;
      count++;
      line.row = withTypes(line.row, types);
      yield line;
    }
  } finally {
    stream.close();
  }
}
