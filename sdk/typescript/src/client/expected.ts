/** The document that a write must have stored. It follows stele.rules.conversion and stele.rules.updates. */

import { canonical, type Json, type JsonObject } from "../format/json.js";
import { digitsOf } from "../format/values.js";
import { type Field, inDeclaredForm, parsePath, type Step } from "../verify/declaration.js";
import { Decimal, isDecimal } from "./decimal.js";
import { decode } from "./decoding.js";
import { isPlainObject } from "./encoding.js";
import type { Condition, Operation, Update } from "./options.js";
import type { Target } from "./read-set.js";
import type { Request } from "./transport.js";

/** What was sent for one revision. `key` is undefined if the node generates it. */
export interface Sent extends Target {
  /** Null for a delete, and undefined if `updates` change the previous version. */
  data?: object | null;
  updates?: Update[];
  /** The version that a condition requires before it. Null requires that there is no document. */
  ifVersion?: number | null | undefined;
  /** An interactive transaction has deleted the document. Only then do foreign keys write to others. */
  mayCascade?: boolean;
}

/** The revisions that a request asks for. They come from its text, because the caller's objects may change. */
export function sentIn({ method, path, body = "{}", targets }: Request): Sent[] {
  const op = method === "PATCH" ? "update" : method === "DELETE" ? "delete" : "put";
  const members = decode<{ operations: Operation[]; conditions?: Condition[] }>(body);
  const single = { ...(op === "put" ? { data: members } : members), ...targets?.[0], op } as Operation;
  const { operations, conditions = [] } = path === "/transactions" ? members : { operations: [single] };
  const versions = new Map<string, Sent["ifVersion"]>();
  for (const each of conditions)
    if ("version" in each) versions.set(`${each.table}/${each.key}`, each.version);
  return operations.map((each) => {
    const name = `${each.table}/${each.key}`;
    const sent = { ...each, ifVersion: versions.get(name) };
    versions.delete(name); // A condition is about the state before the document's first operation.
    return each.op === "update"
      ? { ...sent, updates: [each] }
      : { ...sent, data: each.op === "put" ? each.data : null };
  });
}

/** Convert a value from `decode` as a node does. One that does not fit stays, and equals no stored value. */
export function storedForm(value: unknown, field?: Partial<Field> | null): Json {
  if (Array.isArray(value)) return value.map((each) => storedForm(each, field?.items));
  if (isPlainObject(value)) {
    const fields = new Map(field?.fields?.map((each) => [each.name, each]));
    return Object.fromEntries(
      Object.entries(value).map(([name, each]) => [name, storedForm(each, fields.get(name))]),
    );
  }
  if (field?.subtype === "numeric" && isDecimal(String(value))) return String(new Decimal(String(value)));
  if (!(value instanceof Decimal)) return inDeclaredForm(field as Field | undefined, value as Json);
  const [text, number] = [String(value), Number(String(value))];
  if (field?.type === "DECIMAL") return inDeclaredForm(field as Field, text);
  return (Number.isFinite(number) && value.equals(String(number)) ? number : value) as Json;
}

export function updated(document: unknown, { remove, set, add }: Update): unknown {
  let found = document;
  for (const path of remove ?? []) found = edited(found, parsePath(path), () => undefined);
  for (const [path, value] of Object.entries(set ?? {})) found = edited(found, parsePath(path), () => value);
  for (const [path, amount] of Object.entries(add ?? {})) {
    const term = digitsOf(String(amount))?.digits === "" ? 0 : String(amount); // A zero adds no decimals.
    const sum = (old: unknown) => (isDecimal(String(old)) ? new Decimal(String(old)).plus(term) : Number.NaN);
    found = edited(found, parsePath(path), sum);
  }
  return found;
}

/** A copy with another value at a path. Undefined stands for a missing member. */
function edited(value: unknown, [step, ...rest]: Step[], change: (old: unknown) => unknown): unknown {
  if (!step) return change(value);
  const members = new Map(Object.entries(isPlainObject(value) ? value : {}));
  const member = edited(members.get(step.name), rest, change);
  if (member !== undefined) members.set(step.name, member);
  else if (!members.delete(step.name)) return value;
  return Object.fromEntries(members);
}

/** Whether an update may have done more: changed Ion types, or removed the values of dropped columns. */
export function mayDiffer(expected: JsonObject, entry: { sql?: { dropped?: string[] } }): boolean {
  const isDropped = (name: string) =>
    entry.sql?.dropped?.includes(name) || canonical(entry).includes(`/* without ${name} */`);
  return "$ion" in expected || Object.keys(expected).some(isDropped);
}
