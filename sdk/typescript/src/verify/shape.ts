/** Schemas for untrusted JSON: exact types, no unknown members, bounded sizes. */

import { type Bytes, fromBase64, fromHex, HASH_SIZE_BYTES, wellFormed } from "../format/bytes.js";
import { isObject, type JsonObject } from "../format/json.js";
import { brief, decoded, ensure, NewerFormat, VerificationError } from "./errors.js";

/** Returns the value as a T, or throws. `where` names it in errors. */
export type Shape<T> = (value: unknown, where: string) => T;

type Members = Record<string, Shape<unknown>>;
type Struct<M extends Members> = { [Name in keyof M]: ReturnType<M[Name]> };

/** An unknown member or kind, which is not shown to be in the journal. */
export class UnknownForm extends VerificationError {}

/** Reads a record whose hash is proved. What is unknown in it is newer, not forged. */
export function readProved<T>(shape: Shape<T>, value: unknown, where: string): T {
  try {
    return shape(value, where);
  } catch (error) {
    throw error instanceof UnknownForm ? new NewerFormat(error.message) : error;
  }
}

export const text: Shape<string> = (value, where) => {
  ensure(typeof value === "string", "malformed", `${where} must be text`);
  return decoded(where, () => wellFormed(value));
};

export const count: Shape<number> = (value, where) => {
  ensure(
    typeof value === "number" && Number.isSafeInteger(value) && value >= 0,
    "malformed",
    `${where} must be a whole number`,
  );
  return value;
};

export const flag: Shape<boolean> = (value, where) => {
  ensure(typeof value === "boolean", "malformed", `${where} must be true or false`);
  return value;
};

/** An object with any members. They are checked when it is hashed. */
export const object: Shape<JsonObject> = (value, where) => {
  ensure(isObject(value), "malformed", `${where} must be an object`);
  return value as JsonObject;
};

export function matching(holds: (text: string) => boolean, expected: string): Shape<string> {
  return (value, where) => {
    const found = text(value, where);
    ensure(holds(found), "malformed", `${where} must be ${expected}`);
    return found;
  };
}

/** A time in UTC with six decimals. Such texts sort chronologically. */
export const time = matching((found) => {
  const toMs = `${found.slice(0, 23)}Z`;
  return /^(?!0000)\d{4}.{19}\d{3}Z$/.test(found) && new Date(toMs).toJSON() === toMs;
}, "a time such as 2026-11-23T13:35:31.123456Z");

function hex(sizeBytes: number): Shape<string> {
  return (value, where) => {
    const found = text(value, where);
    decoded(where, () => fromHex(found, sizeBytes));
    return found;
  };
}

export const ID_SIZE_BYTES = 16;
export const id = hex(ID_SIZE_BYTES);
export const hash = hex(HASH_SIZE_BYTES);

export function base64(sizeBytesMax: number): Shape<Bytes> {
  const bounded = matching(
    (found) => found.length <= 4 * Math.ceil(sizeBytesMax / 3),
    `at most ${sizeBytesMax} bytes`,
  );
  return (value, where) => decoded(where, () => fromBase64(bounded(value, where)));
}

export function oneOf<const T extends string | number>(...known: T[]): Shape<T> {
  return (value, where) => {
    const found = known.find((each) => each === value);
    if (found !== undefined) return found;
    const message = `${where} must be one of ${known.join(", ")}`;
    throw new (typeof value === typeof known[0] ? UnknownForm : VerificationError)("malformed", message);
  };
}

export function optional<T>(shape: Shape<T>): Shape<T | undefined> {
  return (value, where) => (value === undefined ? undefined : shape(value, where));
}

export function nullable<T>(shape: Shape<T>): Shape<T | null> {
  return (value, where) => (value === null ? null : shape(value, where));
}

export function list<T>(shape: Shape<T>, lengthMax = Infinity): Shape<T[]> {
  return (value, where) => {
    ensure(Array.isArray(value), "malformed", `${where} must be an array`);
    ensure(value.length <= lengthMax, "malformed", `${where} has more than ${lengthMax} elements`);
    return Array.from(value, (each, index) => shape(each, `${where}[${index}]`));
  };
}

export function pair<A, B>(first: Shape<A>, second: Shape<B>): Shape<[A, B]> {
  return (value, where) => {
    ensure(Array.isArray(value) && value.length === 2, "malformed", `${where} must be a pair`);
    return [first(value[0], where), second(value[1], where)];
  };
}

/** These members of an object. Others are dropped. */
export function openStruct<M extends Members>(members: M): Shape<Struct<M>> {
  const shapes = Object.entries(members);
  return (value, where) => {
    const given = object(value, where);
    const result: Record<string, unknown> = {};
    for (const [name, shape] of shapes) {
      const member = shape(Object.hasOwn(given, name) ? given[name] : undefined, `${where}.${name}`);
      if (member !== undefined) result[name] = member;
    }
    return result as Struct<M>;
  };
}

/** An object with these members and no others. */
export function struct<M extends Members>(members: M): Shape<Struct<M>> {
  const read = openStruct(members);
  return (value, where) => {
    const unknown = Object.keys(object(value, where)).find((name) => !Object.hasOwn(members, name));
    if (unknown !== undefined)
      throw new UnknownForm("malformed", `${where} has an unknown member, ${brief(unknown)}`);
    return read(value, where);
  };
}
