// @generated from sdk/typescript/src by `npm run console`. Do not edit.

// src/format/errors.ts
var FormatError = class extends Error {
  name = "FormatError";
};

// src/format/bytes.ts
var HASH_SIZE_BYTES = 32;
var encoder = new TextEncoder();
function wellFormed(text2) {
  if (/\p{Surrogate}/u.test(text2)) throw new FormatError("text has a lone surrogate");
  return text2;
}
function utf8(text2) {
  return encoder.encode(wellFormed(text2));
}
function concat(...parts) {
  const whole = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
function split(bytes, sizeBytes) {
  if (bytes.length % sizeBytes)
    throw new FormatError(`${bytes.length} bytes are not a multiple of ${sizeBytes}`);
  return Array.from(
    { length: bytes.length / sizeBytes },
    (_, index) => bytes.subarray(index * sizeBytes, (index + 1) * sizeBytes)
  );
}
function startsWith(bytes, start) {
  return start.every((byte, index) => byte === bytes[index]);
}
function equal(one, other) {
  return one.length === other.length && startsWith(one, other);
}
function toBigInt(bytes) {
  return BigInt(`0x0${toHex(bytes)}`);
}
async function sha256(...parts) {
  return new Uint8Array(await crypto.subtle.digest("SHA-256", concat(...parts)));
}
function toHex(bytes) {
  return bytes.reduce((text2, byte) => text2 + byte.toString(16).padStart(2, "0"), "");
}
function fromHex(text2, sizeBytes = HASH_SIZE_BYTES) {
  if (text2.length !== 2 * sizeBytes || /[^0-9a-f]/.test(text2)) {
    throw new FormatError(`expected ${sizeBytes} bytes in lowercase hex`);
  }
  return new Uint8Array(sizeBytes).map((_, at) => Number.parseInt(text2.slice(2 * at, 2 * at + 2), 16));
}
function toBase64(bytes) {
  return btoa(bytes.reduce((text2, byte) => text2 + String.fromCharCode(byte), ""));
}
function fromBase64(text2) {
  if (text2.length % 4 || /[^A-Za-z0-9+/]/.test(text2.replace(/(?:[AQgw]=|[AEIMQUYcgkosw048])=$/, ""))) {
    throw new FormatError("expected canonical base64 with padding");
  }
  const decoded2 = atob(text2);
  return new Uint8Array(decoded2.length).map((_, at) => decoded2.charCodeAt(at));
}

// src/format/json.ts
var DOCUMENT_DEPTH_MAX = 64;
var TEXT_DEPTH_MAX = 256;
var EXPONENT_FROM = 1e21;
var decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
function isObject(value) {
  if (typeof value !== "object" || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
function parseJson(input) {
  let text2;
  let value;
  try {
    text2 = typeof input === "string" ? input : decoder.decode(input);
    value = JSON.parse(text2);
  } catch (cause) {
    throw new FormatError("the text is not JSON in UTF-8", { cause });
  }
  checkTokens(text2);
  return value;
}
function checkTokens(text2) {
  const tokens = /["{}[\]:]|\d[\d.eE+-]*/g;
  const open = [];
  let string = "";
  for (let found = tokens.exec(text2); found; found = tokens.exec(text2)) {
    const [token] = found;
    if (token === '"') {
      let end = tokens.lastIndex;
      while (text2[end] !== '"') end += text2[end] === "\\" ? 2 : 1;
      tokens.lastIndex = end + 1;
      string = wellFormed(JSON.parse(text2.slice(found.index, end + 1)));
    } else if (token === ":") {
      if (open.at(-1)?.has(string))
        throw new FormatError(`member ${JSON.stringify(string.slice(0, 64))} is repeated`);
      open.at(-1)?.add(string);
    } else if (token === "{" || token === "[") {
      if (open.push(/* @__PURE__ */ new Set()) > TEXT_DEPTH_MAX)
        throw new FormatError(`JSON is nested deeper than ${TEXT_DEPTH_MAX} levels`);
    } else if (token === "}" || token === "]") {
      open.pop();
    } else if (significantDigits(token) !== significantDigits(String(Number(token)))) {
      throw new FormatError(`the number ${token.slice(0, 64)} would be rounded`);
    }
  }
}
function significantDigits(number) {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/\.|e.*/gi, ""))?.[0];
}
function canonical(value) {
  return write(value, 1);
}
function write(value, depth) {
  if (value === null || typeof value === "boolean") return String(value);
  if (typeof value === "string") return JSON.stringify(wellFormed(value));
  if (typeof value === "number") {
    const size = Math.abs(value);
    if (size <= Number.MAX_SAFE_INTEGER || size >= EXPONENT_FROM && size < Infinity) return String(value);
    throw new FormatError(`the number ${value} has no exact JSON form; send it as text`);
  }
  if (depth > DOCUMENT_DEPTH_MAX)
    throw new FormatError(`JSON is nested deeper than ${DOCUMENT_DEPTH_MAX} levels`);
  if (Array.isArray(value)) return `[${Array.from(value, (each) => write(each, depth + 1)).join(",")}]`;
  if (!isObject(value)) throw new FormatError(`${Object.prototype.toString.call(value)} has no JSON form`);
  const names = Object.keys(value).sort();
  return `{${names.map((name) => `${write(name, depth)}:${write(value[name], depth + 1)}`).join(",")}}`;
}

// src/format/values.ts
var NUMBER_LENGTH_MAX = 400;
var NUMBER = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d{1,9}))?$/;
var TIME = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:\.(\d{1,6})0{0,26})?(Z|[+-]\d\d:\d\d)$/i;
var EPOCH_MS = 719163 * 864e5;
function digitsOf(value) {
  const text2 = typeof value === "number" ? String(value) : value;
  const parts = typeof text2 === "string" && text2.length <= NUMBER_LENGTH_MAX && NUMBER.exec(text2);
  if (!parts) return void 0;
  const [, sign, whole, fraction = "", power = 0] = parts;
  const all = `${whole}${fraction}`.replace(/^0+/, "");
  const exponent = all.length - 1 - fraction.length + Number(power);
  return { isNegative: sign === "-", digits: all.replace(/0+$/, ""), exponent };
}
function unitsOf(value, precision, scale) {
  const found = digitsOf(value);
  if (!found?.digits) return found && 0n;
  const length = found.exponent + 1 + scale;
  if (length > precision || length < found.digits.length) return void 0;
  return BigInt(found.digits.padEnd(length, "0")) * (found.isNegative ? -1n : 1n);
}
function decimalText(units2, scale) {
  if (scale <= 0) return String(units2 * 10n ** BigInt(-scale));
  const digits = String(units2 < 0n ? -units2 : units2).padStart(scale + 1, "0");
  return `${units2 < 0n ? "-" : ""}${digits.slice(0, -scale)}.${digits.slice(-scale)}`;
}
function utcText(value) {
  const [, day, clock, fraction = "", zone = ""] = typeof value === "string" && TIME.exec(value) || [];
  const local = `${day}T${clock}`;
  const utc = String(new Date(local + zone.toUpperCase()).toJSON());
  if ((/* @__PURE__ */ new Date(`${local}Z`)).toJSON() !== `${local}.000Z`) return void 0;
  if (![local, utc].every((each) => /^(?!0000)\d{4}/.test(each))) return void 0;
  return `${utc.slice(0, -4)}${fraction.padEnd(6, "0")}Z`;
}
function instantOf(value) {
  const utc = typeof value === "string" && (utcText(value) ?? utcText(`${value}T00:00:00Z`));
  if (!utc) return void 0;
  const wholeMs = Date.parse(`${utc.slice(0, 19)}Z`) + EPOCH_MS;
  return BigInt(wholeMs) * 1000000n + BigInt(utc.slice(20, 26)) * 1000n;
}

// src/verify/errors.ts
var VerificationError = class extends Error {
  constructor(code, message, options) {
    super(message, options);
    this.code = code;
  }
  code;
  name = "VerificationError";
};
var NewerFormat = class extends VerificationError {
  name = "NewerFormat";
  constructor(what) {
    super(
      "client-outdated",
      `upgrade the client: a newer version of Stele wrote this, and nothing was verified (${what})`
    );
  }
};
var Unsupported = class extends VerificationError {
  name = "Unsupported";
  constructor(message, options) {
    super("unsupported", message, options);
  }
};
var NotProvable = class extends Unsupported {
  /** `missingIndex` is the statement that creates the index, if one would help. */
  constructor(reason, missingIndex2) {
    super(`the query cannot be proved complete here: ${reason}`);
    this.missingIndex = missingIndex2;
  }
  missingIndex;
  name = "NotProvable";
};
function provable(holds, reason) {
  if (!holds) throw new NotProvable(reason);
}
function isRefusal(error) {
  return error instanceof VerificationError && !(error instanceof NewerFormat || error instanceof Unsupported);
}
function ensure(holds, code, message) {
  if (!holds) throw new VerificationError(code, message);
}
function expect(what, expected, found, code = "mismatch") {
  if (expected !== found)
    throw new VerificationError(code, `${what}: expected ${brief(expected)}, found ${brief(found)}`);
}
function brief(value) {
  return JSON.stringify(String(value).slice(0, 200)).slice(1, -1);
}
function decoded(what, decode2, code = "malformed") {
  try {
    return decode2();
  } catch (cause) {
    throw cause instanceof FormatError ? new VerificationError(code, `${what}: ${cause.message}`, { cause }) : cause;
  }
}

// src/verify/shape.ts
var UnknownForm = class extends VerificationError {
};
function readProved(shape, value, where) {
  try {
    return shape(value, where);
  } catch (error) {
    throw error instanceof UnknownForm ? new NewerFormat(error.message) : error;
  }
}
var text = (value, where) => {
  ensure(typeof value === "string", "malformed", `${where} must be text`);
  return decoded(where, () => wellFormed(value));
};
var count = (value, where) => {
  ensure(
    typeof value === "number" && Number.isSafeInteger(value) && value >= 0,
    "malformed",
    `${where} must be a whole number`
  );
  return value;
};
var flag = (value, where) => {
  ensure(typeof value === "boolean", "malformed", `${where} must be true or false`);
  return value;
};
var object = (value, where) => {
  ensure(isObject(value), "malformed", `${where} must be an object`);
  return value;
};
function matching(holds, expected) {
  return (value, where) => {
    const found = text(value, where);
    ensure(holds(found), "malformed", `${where} must be ${expected}`);
    return found;
  };
}
var time = matching((found) => {
  const toMs = `${found.slice(0, 23)}Z`;
  return /^(?!0000)\d{4}.{19}\d{3}Z$/.test(found) && new Date(toMs).toJSON() === toMs;
}, "a time such as 2026-11-23T13:35:31.123456Z");
function hex(sizeBytes) {
  return (value, where) => {
    const found = text(value, where);
    decoded(where, () => fromHex(found, sizeBytes));
    return found;
  };
}
var ID_SIZE_BYTES = 16;
var id = hex(ID_SIZE_BYTES);
var hash = hex(HASH_SIZE_BYTES);
function base64(sizeBytesMax) {
  const bounded = matching(
    (found) => found.length <= 4 * Math.ceil(sizeBytesMax / 3),
    `at most ${sizeBytesMax} bytes`
  );
  return (value, where) => decoded(where, () => fromBase64(bounded(value, where)));
}
function oneOf(...known) {
  return (value, where) => {
    const found = known.find((each) => each === value);
    if (found !== void 0) return found;
    const message = `${where} must be one of ${known.join(", ")}`;
    throw new (typeof value === typeof known[0] ? UnknownForm : VerificationError)("malformed", message);
  };
}
function optional(shape) {
  return (value, where) => value === void 0 ? void 0 : shape(value, where);
}
function nullable(shape) {
  return (value, where) => value === null ? null : shape(value, where);
}
function list(shape, lengthMax = Infinity) {
  return (value, where) => {
    ensure(Array.isArray(value), "malformed", `${where} must be an array`);
    ensure(value.length <= lengthMax, "malformed", `${where} has more than ${lengthMax} elements`);
    return Array.from(value, (each, index) => shape(each, `${where}[${index}]`));
  };
}
function pair(first, second) {
  return (value, where) => {
    ensure(Array.isArray(value) && value.length === 2, "malformed", `${where} must be a pair`);
    return [first(value[0], where), second(value[1], where)];
  };
}
function openStruct(members) {
  const shapes = Object.entries(members);
  return (value, where) => {
    const given = object(value, where);
    const result = {};
    for (const [name, shape] of shapes) {
      const member = shape(Object.hasOwn(given, name) ? given[name] : void 0, `${where}.${name}`);
      if (member !== void 0) result[name] = member;
    }
    return result;
  };
}
function struct(members) {
  const read = openStruct(members);
  return (value, where) => {
    const unknown = Object.keys(object(value, where)).find((name) => !Object.hasOwn(members, name));
    if (unknown !== void 0)
      throw new UnknownForm("malformed", `${where} has an unknown member, ${brief(unknown)}`);
    return read(value, where);
  };
}

// src/verify/declaration.ts
var PRECISION_MAX = 38;
var Type = oneOf("STRING", "INT", "FLOAT", "BOOL", "DECIMAL", "DATE", "TIMESTAMP", "OBJECT", "ARRAY");
var nestedField = (value, where) => Field(value, where);
var Field = struct({
  type: Type,
  name: optional(text),
  not_null: optional(flag),
  precision: optional(count),
  scale: optional(count),
  fields: optional(list(nestedField)),
  items: optional(nestedField),
  subtype: optional(text),
  length: optional(count),
  digits: optional(count),
  default: optional(text)
});
var Declaration = struct({
  fields: optional(list(Field)),
  checks: optional(list(object)),
  closed: optional(flag),
  primary_key: optional(list(text)),
  references: optional(list(object))
});
function folded(name) {
  return name.replace(/[A-Z]+/g, (capitals) => capitals.toLowerCase());
}
function isNamed(step, name) {
  return step.isExact ? step.name === name : folded(step.name) === folded(name);
}
function parsePath(path2) {
  return Array.from(path2.matchAll(/"((?:[^"]|"")+)"|[^".]+/g), ([plain, quoted]) => ({
    name: quoted?.replaceAll('""', '"') ?? plain,
    isExact: false
  }));
}
function fieldAt(document, path2) {
  let found = document;
  for (const step of path2) found = found?.fields?.find((each) => isNamed(step, each.name ?? ""));
  return found;
}
function valueAt(document, path2) {
  let found = document;
  for (const step of path2) {
    if (!isObject(found)) return void 0;
    const names = Object.hasOwn(found, step.name) ? [step.name] : Object.keys(found).sort();
    const name = names.find((each) => isNamed(step, each));
    found = name === void 0 ? void 0 : found[name];
  }
  return found;
}
function amountOf({ type, precision = 0, scale = 0 }, value) {
  if (type === "DECIMAL") return unitsOf(value, Math.min(precision, PRECISION_MAX), scale);
  return type === "INT" && Number.isSafeInteger(value) ? BigInt(value) : void 0;
}
function keyValue({ type }, value) {
  if (type === "DECIMAL") return digitsOf(value);
  if (type === "DATE" || type === "TIMESTAMP") return instantOf(value);
  if (type === "INT" || type === "FLOAT") return typeof value === "number" ? value : void 0;
  if (type === "STRING") return typeof value === "string" ? value : void 0;
  return type === "BOOL" && typeof value === "boolean" ? value : void 0;
}
function inDeclaredForm(field, value) {
  if (!field) return value;
  if (Array.isArray(value)) return value.map((each) => inDeclaredForm(field.items, each));
  if (isObject(value)) {
    const members = new Map(field.fields?.map((each) => [each.name, each]));
    return Object.fromEntries(
      Object.entries(value).map(([name, each]) => [name, inDeclaredForm(members.get(name), each)])
    );
  }
  if (field.type === "TIMESTAMP") return utcText(value) ?? value;
  const units2 = field.type === "DECIMAL" ? amountOf(field, value) : void 0;
  return units2 === void 0 ? value : decimalText(units2, field.scale ?? 0);
}

// src/client/errors.ts
var SteleError = class extends Error {
  name = "SteleError";
  /** The last part of the problem's type, such as "version-mismatch", or a code of the client. */
  code;
  /** Undefined for an error that the client has found. */
  problem;
  /** Repeating the write with this key never writes twice. */
  idempotencyKey;
  /** Whether the response to an attempt of the same call was lost, or its key was committed earlier. */
  mayHaveHappened = false;
  constructor(code, message, details = {}) {
    super(message, details);
    this.code = code;
    this.problem = details.problem;
  }
  /** Whether the same request may succeed later. */
  get retryable() {
    return this.problem?.retryable === true;
  }
};
var Invalid = class extends SteleError {
  name = "Invalid";
};
var ServerFailed = class extends SteleError {
  name = "ServerFailed";
};
function invalid(message) {
  return new Invalid("invalid-argument", message);
}
function malformed(message, cause) {
  return new ServerFailed("malformed-response", message, { cause });
}

// src/client/decimal.ts
var DIGITS_MAX = 2e4;
var FORM = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d+))?$/;
var Decimal = class _Decimal {
  // Not #private, so that logs show it and deep comparisons in tests see it. Its name reveals a clone.
  steleDecimal;
  constructor(value) {
    if (typeof value === "number" && !Number.isSafeInteger(value)) {
      throw invalid(`the number ${value} may be rounded already: give a decimal as a string`);
    }
    const text2 = String(value);
    if (!isDecimal(text2)) {
      throw invalid(`${JSON.stringify(text2.slice(0, 80))} is not a decimal of at most ${DIGITS_MAX} digits`);
    }
    const [, sign, whole, fraction = "", exponent = 0] = FORM.exec(text2) ?? [];
    this.steleDecimal = decimalText(BigInt(`${sign}${whole}${fraction}`), fraction.length - Number(exponent));
  }
  plus(other) {
    const that = new _Decimal(other);
    const scale = Math.max(this.scale, that.scale);
    return new _Decimal(decimalText(this.units(scale) + that.units(scale), scale));
  }
  minus(other) {
    return this.plus(new _Decimal(other).negated());
  }
  times(other) {
    const that = new _Decimal(other);
    return new _Decimal(decimalText(this.units() * that.units(), this.scale + that.scale));
  }
  negated() {
    return this.times(-1);
  }
  /** -1, 0 or 1 if this is less than, equal to or greater than `other`. */
  compare(other) {
    return Math.sign(Number(this.minus(other).units()));
  }
  equals(other) {
    return this.compare(other) === 0;
  }
  toString() {
    return this.steleDecimal;
  }
  toJSON() {
    return this.steleDecimal;
  }
  /** Throws, because `a + b` and `a < b` would work on strings or on rounded numbers. */
  valueOf() {
    throw new TypeError("a Decimal has no operators: use plus, minus, times, compare or toString");
  }
  get scale() {
    return this.steleDecimal.split(".")[1]?.length ?? 0;
  }
  units(scale = this.scale) {
    return BigInt(this.steleDecimal.replace(".", "") + "0".repeat(scale - this.scale));
  }
};
function isDecimal(text2) {
  const parts = FORM.exec(text2);
  return parts !== null && text2.length + Math.abs(Number(parts[4] ?? 0)) <= DIGITS_MAX;
}

// src/format/names.ts
var DOCUMENT_KEY_SIZE_BYTES_MAX = 512;
function isName(text2) {
  return /^\w[\w-]{0,127}$/.test(text2);
}
function isLedgerName(text2) {
  return isName(text2) || ["$system", "$access", "$timestamps"].includes(text2);
}
function isDocumentKey(text2) {
  return !/^\.{0,2}$|[\p{Control}\p{Surrogate}/]/u.test(text2) && utf8(text2).length <= DOCUMENT_KEY_SIZE_BYTES_MAX;
}

// src/client/encoding.ts
var IDEMPOTENCY_KEY_LIFE_MS = 30 * 864e5;
function isPlainObject(value) {
  if (typeof value !== "object" || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
function randomId() {
  return toHex(crypto.getRandomValues(new Uint8Array(16)));
}

// src/client/decoding.ts
var LONG_NUMBER = /[:,[]\s*-?(?:[\d.]{16}|[\d.]+[eE])/;
var STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
function decode(text2) {
  let value;
  try {
    value = JSON.parse(text2);
    if (LONG_NUMBER.test(text2)) value = parseExactly(text2);
  } catch (cause) {
    throw malformed("the response is not readable as JSON", cause);
  }
  if (!isPlainObject(value)) throw malformed("the response is not a JSON object");
  return value;
}
function parseExactly(text2) {
  const mark = randomId();
  const marked = text2.replace(
    STRING_OR_NUMBER,
    (token) => token.startsWith('"') || fitsFloat(token) ? token : `"${mark}${token}"`
  );
  return JSON.parse(
    marked,
    (_, value) => typeof value === "string" && value.startsWith(mark) ? new Decimal(value.slice(mark.length)) : value
  );
}
function fitsFloat(digits) {
  const number = Number(digits);
  return Math.abs(number) <= Number.MAX_SAFE_INTEGER && (String(number) === digits || new Decimal(digits).equals(String(number)));
}
function typesAt(types, index) {
  return types && typeof types === "object" ? types[index in types ? index : "*"] : void 0;
}
function exactParameters(text2, given) {
  const [parameters, types] = withoutDecimals(decode(`{"all":${text2}}`).all, given);
  return { parameters, ...types && { types } };
}
function withoutDecimals(value, given) {
  if (value instanceof Decimal) return [String(value), "decimal"];
  if (typeof value !== "object" || value === null) return [value, given];
  const inner2 = new Map(Object.entries(given ?? {}));
  const members = Object.entries(value).map(
    ([name, each]) => [name, ...withoutDecimals(each, inner2.get(name))]
  );
  const typed = members.filter(([, , types]) => types).map(([name, , types]) => [name, types]);
  return [
    Array.isArray(value) ? members.map(([, each]) => each) : Object.fromEntries(members),
    typed.length ? Object.fromEntries(typed) : void 0
  ];
}
function declaredTypes(declared, today) {
  if (!declared) return today && declaredTypes(today);
  const later = today?.type === declared.type ? today : void 0;
  if (declared.items || later?.items) return { "*": declaredTypes(declared.items, later?.items) };
  if (!declared.fields && !later?.fields) return declared.type?.toLowerCase();
  const [own, added] = [fieldsByName(declared), fieldsByName(later)];
  return Object.fromEntries(
    [...new Map([...added, ...own])].map(([name, each]) => [each.name, declaredTypes(each, added.get(name))])
  );
}
function fieldsByName(declared) {
  return new Map(declared?.fields?.map((each) => [folded(each.name ?? ""), each]));
}

// src/format/der.ts
var INTEGER = 2;
var OCTET_STRING = 4;
var SEQUENCE = 48;
var EXPLICIT_0 = 160;
var LONG_FORM = 128;
function elements(bytes) {
  const found = [];
  for (let rest = bytes; rest.length; ) {
    const [tag = 0, first = 0, second] = rest;
    const isLong = first >= LONG_FORM;
    const start = 2 + (isLong ? first - LONG_FORM : 0);
    const size = isLong ? Number(toBigInt(rest.subarray(2, start))) : first;
    if (start + size > rest.length || isLong && (size < LONG_FORM || second === 0)) {
      throw new FormatError("an element of DER has a wrong length");
    }
    found.push({ tag, content: rest.subarray(start, start + size) });
    rest = rest.subarray(start + size);
  }
  return found;
}
function contentAt(bytes, index, tag) {
  const element = elements(bytes)[index];
  if (element?.tag !== tag) throw new FormatError(`element ${index} of DER lacks the tag ${tag}`);
  return element.content;
}

// src/verify/webcrypto.ts
var SCALAR_SIZE_BYTES = 32;
var ES256 = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
function requireWebCrypto() {
  if (!globalThis.crypto?.subtle) {
    throw new Unsupported("verification needs WebCrypto: use Node.js 20, or a page from HTTPS or localhost");
  }
}
async function verifies(algorithm, key, signature, message) {
  if (signature.length !== 2 * SCALAR_SIZE_BYTES) return false;
  try {
    const imported = await crypto.subtle.importKey("raw", key, algorithm, false, ["verify"]);
    return await crypto.subtle.verify(algorithm, imported, signature, message);
  } catch (cause) {
    if (cause.name === "DataError") return false;
    throw new Unsupported(`this runtime cannot check ${algorithm.name} signatures: upgrade it`, { cause });
  }
}
function verifiesEd25519(key, signature, message) {
  return verifies({ name: "Ed25519" }, key, signature, message);
}
async function verifiesEs256(point, signature, message) {
  const numbers = decoded(
    "signature",
    () => elements(contentAt(signature, 0, SEQUENCE)),
    "invalid-signature"
  );
  const scalars = [];
  for (const { tag, content: content2 } of numbers) {
    const digits = content2.subarray(content2[0] === 0 ? 1 : 0);
    const needsZero = (digits[0] ?? 0) >= 128;
    if (tag !== INTEGER || needsZero !== (content2[0] === 0) || digits.length > SCALAR_SIZE_BYTES)
      return false;
    scalars.push(concat(new Uint8Array(SCALAR_SIZE_BYTES - digits.length), digits));
  }
  return elements(signature).length === 1 && verifies(ES256, point, concat(...scalars), message);
}

// src/verify/note.ts
var ED25519 = 1;
var COSIGNATURE = 4;
var ML_DSA_44 = 6;
var KEY_SIZES_BYTES = { [ED25519]: 32, [COSIGNATURE]: 32, [ML_DSA_44]: 1312 };
var KEY_ID_SIZE_BYTES = 4;
var TIMESTAMP_SIZE_BYTES = 8;
var NOTE_SIZE_BYTES_MAX = 1e6;
var NOTE_SIGNATURES_MAX = 100;
var NOT_A_NAME = /^$|[\p{White_Space}\p{Surrogate}\x1c-\x1f+]/u;
async function makeKey(name, type, publicKey) {
  requireWebCrypto();
  ensure(!NOT_A_NAME.test(name), "malformed", `the key name "${brief(name)}" is empty, or has spaces or "+"`);
  const material = concat([type], publicKey);
  const id2 = toHex((await sha256(utf8(`${name}
`), material)).subarray(0, KEY_ID_SIZE_BYTES));
  return { name, id: id2, type, publicKey, text: `${name}+${id2}+${toBase64(material)}` };
}
async function parseKey(text2) {
  ensure(!text2.startsWith("PRIVATE+KEY+"), "malformed", "this is a private key: pass its verifier key");
  const [, name, id2, encoded] = /^([^+]+)\+([0-9a-f]{8})\+(.+)$/.exec(text2) ?? [];
  ensure(name && id2 && encoded, "malformed", `${brief(text2)} is not a verifier key`);
  const material = decoded(`the key of ${brief(name)}`, () => fromBase64(encoded));
  const key = await makeKey(name, material[0] ?? 0, material.subarray(1));
  expect(`id of the key ${brief(name)}`, key.id, id2, "malformed");
  return key;
}
async function parseNoteKey(text2) {
  const key = await parseKey(text2);
  ensure(
    key.publicKey.length === KEY_SIZES_BYTES[key.type],
    "malformed",
    `the key of ${brief(key.name)} is not of type 01, 04 or 06`
  );
  return key;
}
function labelOf(key) {
  return `${key.name}+${key.id}`;
}
function includesKey(keys, key) {
  return keys.some((each) => each.text === key.text);
}
function splitNote(note) {
  ensure(
    decoded("note", () => utf8(note)).length <= NOTE_SIZE_BYTES_MAX,
    "malformed",
    `a note has at most ${NOTE_SIZE_BYTES_MAX} bytes`
  );
  const middle = note.lastIndexOf("\n\n");
  ensure(
    middle >= 0 && note.endsWith("\n") && !/[\0-\t\v-\x1f]/.test(note),
    "malformed",
    "the text is not a signed note"
  );
  const lines = note.slice(middle + 2, -1).split("\n");
  ensure(
    lines.length <= NOTE_SIGNATURES_MAX,
    "malformed",
    `a note has at most ${NOTE_SIGNATURES_MAX} signatures`
  );
  return { text: note.slice(0, middle + 1), lines };
}
async function noteSigners(text2, lines, trusted) {
  const awaited = new Map(trusted.map((key) => [labelOf(key), key]));
  ensure(awaited.size === trusted.length, "invalid-policy", "two trusted keys have the same name and id");
  const signers = [];
  for (const { label, signature } of lines.map(parseSignature)) {
    const key = awaited.get(label);
    if (!key) continue;
    awaited.delete(label);
    ensure(
      await hasSigned(key, text2, signature),
      "invalid-signature",
      `the signature of ${key.name} does not match the text`
    );
    signers.push(key);
  }
  return signers;
}
function parseSignature(line) {
  const [, name = "", encoded = ""] = /^\u2014 ([^ ]+) ([^ ]+)$/.exec(line) ?? [];
  const bytes = decoded(`the signature of ${brief(name)}`, () => fromBase64(encoded));
  ensure(
    !NOT_A_NAME.test(name) && bytes.length > KEY_ID_SIZE_BYTES,
    "malformed",
    "the note has a line that is not a signature"
  );
  return {
    label: `${name}+${toHex(bytes.subarray(0, KEY_ID_SIZE_BYTES))}`,
    signature: bytes.subarray(KEY_ID_SIZE_BYTES)
  };
}
async function hasSigned(key, text2, signature) {
  if (key.type === ED25519) return verifiesEd25519(key.publicKey, signature, utf8(text2));
  const timeS = toBigInt(signature.subarray(0, TIMESTAMP_SIZE_BYTES));
  const message = utf8(`cosignature/v1
time ${timeS}
${text2}`);
  return timeS < 2n ** 63n && verifiesEd25519(key.publicKey, signature.subarray(TIMESTAMP_SIZE_BYTES), message);
}

// src/verify/origin.ts
function clusterOf(origin) {
  return origin.slice(0, Math.max(0, origin.lastIndexOf("/")));
}
function ledgerOf(origin) {
  return origin.slice(origin.lastIndexOf("/") + 1).replace(/^([^.]+)\.[0-9a-f]{32}$/, "$1");
}

// src/verify/policy.ts
var OTHER_KEYS = "A key rotation, a recovery or a move has this effect. After a routine rotation, run `stele policy update`; else use the policy of the checkpoint's time and cluster, unless its keys were stolen";
var NO_QUORUM = "none";
var FORMER = "#stele-former-keys";
var POLICY_LENGTH_MAX = 1 << 18;
var POLICY_ENTRIES_MAX = 256;
var TrustPolicy = class _TrustPolicy {
  constructor(logs, witnesses, groups, quorum, outsiders = /* @__PURE__ */ new Set(), former = []) {
    this.logs = logs;
    this.witnesses = witnesses;
    this.groups = groups;
    this.quorum = quorum;
    this.outsiders = outsiders;
    this.former = former;
    demand(logs.length, "the policy names no log");
    if ([...witnesses.values()].some((key) => key.type === ML_DSA_44)) {
      throw new Unsupported("this verifier cannot check ML-DSA keys; make a policy without --ml-dsa");
    }
    checkKeys(logs, ED25519, "log");
    checkKeys([...witnesses.values()], COSIGNATURE, "witness");
    const unused = new Set(witnesses.keys());
    for (const [name, { required, members }] of groups) {
      demand(
        1 <= required && required <= members.length,
        `the threshold of group ${name} must be 1 to ${members.length}`
      );
      for (const member of members) demand(unused.delete(member), `${member} is a member twice`);
      unused.add(name);
    }
  }
  logs;
  witnesses;
  groups;
  quorum;
  outsiders;
  former;
  /** Reads a policy file, as `stele policy make` writes it, also one saved on Windows. */
  static async parse(text2) {
    demand(
      typeof text2 === "string" && text2.length <= POLICY_LENGTH_MAX,
      `a policy is a string of at most ${POLICY_LENGTH_MAX} characters`
    );
    const lines = text2.replace(/^\ufeff/, "").split(/\r?\n/);
    demand(lines.pop() === "", "each line of a policy ends in a newline; the file may be cut off");
    const reader = new Reader();
    for (const [index, line] of lines.entries())
      await asPolicy(`policy, line ${index + 1}`, reader.read(line));
    demand(reader.quorum, "the policy has no quorum line");
    const { logs, witnesses, groups, quorum, outsiders, former } = reader;
    return new _TrustPolicy(logs, witnesses, groups, quorum, outsiders, former);
  }
  /** Trusts these keys of logs, without cosigners. Every node of a cluster can sign with its log key. */
  static async ofKeys(...verifierKeys) {
    const logs = await asPolicy(
      "log key",
      Promise.all(verifierKeys.map((each) => parseNoteKey(String(each).trim())))
    );
    return new _TrustPolicy(logs, /* @__PURE__ */ new Map(), /* @__PURE__ */ new Map(), NO_QUORUM);
  }
  /** The origin of a ledger's log. The untrusted `shownOrigin` only tells whether a deleted ledger had the name. */
  originOf(ledger, shownOrigin = "") {
    const named = this.logs.find((key) => ledgerOf(key.name) === ledger);
    if (named) return named.name;
    const [cluster, ...others] = new Set(this.logs.map((key) => clusterOf(key.name)));
    demand(
      others.length === 0,
      `no trusted key names ledger ${ledger}, and the keys are of several clusters`
    );
    return clusterOf(shownOrigin) === cluster && ledgerOf(shownOrigin) === ledger ? shownOrigin : `${cluster}/${ledger}`;
  }
  /** The keys that may sign for a log. A cluster has one key, so that of one ledger covers its others. */
  async logKeys(origin) {
    const exact = this.logs.filter((key) => key.name === origin);
    if (exact.length) return exact;
    const [cluster, ledger] = [clusterOf(origin), ledgerOf(origin)];
    const keys = this.logs.filter((key) => clusterOf(key.name) === cluster);
    ensure(
      cluster && ledger && keys.length,
      "unsigned",
      `no log of the policy covers ${brief(origin)}. ${OTHER_KEYS}`
    );
    ensure(
      keys.every((key) => ledgerOf(key.name) !== ledger),
      "mismatch",
      `the policy is for another ledger named ${brief(ledger)}; one was deleted, and one created again`
    );
    return Promise.all(keys.map((key) => makeKey(origin, key.type, key.publicKey)));
  }
  /** The policy without outside witnesses. A group keeps its threshold, or needs all that remain. */
  ofReplicas(origin) {
    const replicas = new Map(
      [...this.witnesses].filter(
        ([name, key]) => !this.outsiders.has(name) && clusterOf(key.name) === clusterOf(origin)
      )
    );
    const groups = /* @__PURE__ */ new Map();
    const remains = (name) => replicas.has(name) || groups.has(name);
    for (const [name, group] of this.groups) {
      const members = group.members.filter(remains);
      if (members.length) groups.set(name, { required: Math.min(group.required, members.length), members });
    }
    return new _TrustPolicy(this.logs, replicas, groups, remains(this.quorum) ? this.quorum : NO_QUORUM);
  }
  /** The names of the witnesses among these verified signers. Throws unless they meet the quorum. */
  checkQuorum(signers, what = "checkpoint", likelyCause = OTHER_KEYS) {
    const names = [...this.witnesses].filter(([, key]) => includesKey(signers, key)).map(([name]) => name);
    const met = /* @__PURE__ */ new Set([NO_QUORUM, ...names]);
    for (const [name, { required, members }] of this.groups) {
      if (members.filter((member) => met.has(member)).length >= required) met.add(name);
    }
    ensure(
      met.has(this.quorum),
      "unsigned",
      `the ${what} is cosigned by ${names.join(", ") || "nobody"}; the policy needs ${this.describeQuorum()}. ${likelyCause}`
    );
    return names;
  }
  describeQuorum() {
    const group = this.groups.get(this.quorum);
    return group ? `${group.required} of ${group.members.join(", ")}` : this.quorum;
  }
  /** The quorum as the API's parameter `cosigners`, such as "2(0d3f9a11,77aa03c2,c01b55d9)". Empty for none. */
  cosigners() {
    const encode = (name) => {
      const group = this.groups.get(name);
      return group ? `${group.required}(${group.members.map(encode).join(",")})` : this.witnesses.get(name)?.id ?? "";
    };
    return encode(this.quorum);
  }
  /** The text of a policy file, without URLs and former keys. */
  toString() {
    return [
      ...this.logs.map((key) => `log ${key.text}`),
      ...Array.from(this.witnesses, ([name, key]) => `witness ${name} ${key.text}`),
      ...Array.from(
        this.groups,
        ([name, group]) => `group ${name} ${group.required} ${group.members.join(" ")}`
      ),
      `quorum ${this.quorum}
`
    ].join("\n");
  }
};
var Reader = class {
  logs = [];
  witnesses = /* @__PURE__ */ new Map();
  groups = /* @__PURE__ */ new Map();
  outsiders = /* @__PURE__ */ new Set();
  former = [];
  quorum;
  #entries = 0;
  async read(line) {
    demand(!/[\0-\x08\v-\x1f\x7f]/.test(line), "the line has a control character");
    const [kind, name, value, ...rest] = line.match(/[^ \t]+/g) ?? [];
    if (kind === FORMER) return this.#readFormer(name ?? "", value ?? "", rest);
    if (!kind || kind.startsWith("#")) return;
    demand(++this.#entries <= POLICY_ENTRIES_MAX, `a policy has at most ${POLICY_ENTRIES_MAX} entries`);
    if (kind === "log" && name && rest.length === 0) {
      this.logs.push(await parseNoteKey(name));
    } else if (kind === "witness" && name && value && rest.length <= 1) {
      this.witnesses.set(this.#unused(name), await parseNoteKey(value));
      if (rest.length) this.outsiders.add(name);
    } else if (kind === "group" && name && value) {
      demand(/^(all|any|[1-9]\d{0,3})$/.test(value), "a threshold is all, any or a number");
      const required = { all: rest.length, any: 1 }[value] ?? Number(value);
      this.groups.set(this.#unused(name), { required, members: rest.map((each) => this.#defined(each)) });
    } else {
      demand(kind === "quorum" && name && !value, "this is not a log, witness, group or quorum line");
      demand(!this.quorum, "there are two quorum lines");
      this.quorum = name === NO_QUORUM ? name : this.#defined(name);
    }
  }
  async #readFormer(replacedAt, logKey, keys) {
    const time2 = new Date(replacedAt).toJSON()?.replace(".000Z", "Z");
    demand(time2 === replacedAt && time2.length === 20, "a time has the form 2026-01-31T12:00:00Z");
    const [log, replicas] = [await parseNoteKey(logKey), await Promise.all(keys.map(parseNoteKey))];
    demand(
      log.type === ED25519 && new Set(replicas.map((key) => key.name)).size === replicas.length,
      "former keys are the log's key, then one key for each replica"
    );
    this.former.push({ replacedAt, log, replicas });
  }
  #unused(name) {
    demand(
      name !== NO_QUORUM && !this.witnesses.has(name) && !this.groups.has(name),
      `the name ${name} is taken`
    );
    return name;
  }
  #defined(name) {
    demand(this.witnesses.has(name) || this.groups.has(name), `${name} is not defined above`);
    return name;
  }
};
function demand(holds, message) {
  ensure(holds, "invalid-policy", message);
}
function checkKeys(keys, type, what) {
  demand(
    keys.every((key) => key.type === type),
    `the key of a ${what} must be of type 0${type}`
  );
  demand(
    new Set(keys.map((key) => toHex(key.publicKey))).size === keys.length,
    `two ${what} lines share one public key`
  );
}
async function asPolicy(where, parsing) {
  try {
    return await parsing;
  } catch (cause) {
    throw isRefusal(cause) ? new VerificationError("invalid-policy", `${cause.message} (${where})`, { cause }) : cause;
  }
}
function checkPolicy(policy) {
  demand(policy instanceof TrustPolicy, "expected a TrustPolicy: pass `await TrustPolicy.parse(text)`");
}

// src/verify/answer.ts
var RESULT = ["columns", "rows", "row_types"];
var TABLES = "stele.tables/v1";
var CALLS_CHANGES = /\bchanges"?\s*(\(|\/\*|--)/iu;
var values = list((value) => value);
var Proof = struct({ checkpoint: text, signatures: text });
var AnswerReceipt = struct({
  receipt: oneOf(3),
  kind: oneOf("cosigned"),
  ledger: text,
  ledger_id: text,
  dialect: text,
  statement: text,
  parameters: values,
  types: optional(object),
  parameter_types: optional(list(nullable(text))),
  time_zone: optional(text),
  interval_style: optional(text),
  strict: optional(flag),
  as_of: optional(text),
  read_seq: count,
  at: text,
  sealed_at: text,
  warnings: list(text),
  erased: count,
  columns: list(text),
  column_types: optional(list(object)),
  rows: values,
  row_types: optional(object),
  proof: object
});
var TableRead = struct({ id: text, block: count, from_block: optional(count) });
var Tables = struct({ tables: list(TableRead) });
function replicaPolicy(policy, origin) {
  const replicas = policy.ofReplicas(origin);
  ensure(
    replicas.quorum !== NO_QUORUM,
    "invalid-policy",
    "a cosigned answer needs a policy that demands signatures of replicas, because the log's key and witnesses do not count: write one with `stele policy make`"
  );
  return replicas;
}
async function verifyAnswer(shown, verifier) {
  if (verifier.demands.length)
    throw new Unsupported("a cosigned answer does not show the signatures that the option signers requires");
  const { proof, ...members } = object(shown, "receipt");
  const { checkpoint: note, signatures } = Proof(proof, "receipt.proof");
  const checkpoint = await verifier.checkpoint(note);
  const replicas = replicaPolicy(verifier.policy, verifier.origin);
  let signed = `stele.answer/v1
${splitNote(note).text}`;
  for (const isResult of [false, true]) {
    const part = Object.entries(members).filter(([name]) => RESULT.includes(name) === isResult);
    signed += `${toHex(await sha256(decoded("receipt", () => utf8(canonical(Object.fromEntries(part))))))}
`;
  }
  const lines = linesOf(signed, signatures);
  const keys = await signersOf(signed, lines, replicas);
  replicas.checkQuorum(keys, "answer");
  const receipt = readProved(AnswerReceipt, shown, "receipt");
  expect("ledger", verifier.origin, receipt.ledger);
  expect("ledger id", verifier.ledgerId, receipt.ledger_id);
  ensure(receipt.read_seq < checkpoint.size, "mismatch", "the block of the answer is after the checkpoint");
  ensure(
    receipt.dialect !== "postgres" || (receipt.column_types?.length ?? 0) === receipt.columns.length,
    "malformed",
    "receipt: column_types must have one type for each column"
  );
  const tables = await tablesOf(signed, lines, replicas);
  const all = namesOf([...replicas.witnesses.values()]);
  const answer = { receipt, checkpoint, signers: namesOf(keys), replicas: all.length, tables };
  return CALLS_CHANGES.test(receipt.statement) ? { ...answer, caveat: caveatOf(tables) } : answer;
}
function caveatOf(tables) {
  if (!tables)
    return "this receipt does not record which tables changes() read, so it proves no absence of changes";
  if (!tables.length) return "changes() read no table, so this receipt proves no absence of changes";
  return "changes() covers only documents in the listed tables, not other tables or acts such as DROP";
}
function checkQuestion({ receipt, checkpoint }, question) {
  const { seq = checkpoint.size - 1, at } = question.moment ?? {};
  expect("dialect", "partiql", receipt.dialect);
  expect("statement", question.statement, receipt.statement);
  expect("parameters", canonical(question.parameters), canonical(receipt.parameters));
  expect("types of the parameters", canonical(question.types ?? {}), canonical(receipt.types ?? {}));
  expect("strict", String(question.strict ?? false), String(receipt.strict ?? false));
  expect("time asked for", at ?? null, receipt.as_of ?? null);
  if (at === void 0) expect("block of the answer", seq, receipt.read_seq);
}
function linesOf(signed, signatures) {
  const { text: whole, lines } = splitNote(`${signed}
${signatures}`);
  const byLabel = new Map(lines.map(parseSignature).map(({ label, signature }) => [label, signature]));
  ensure(
    whole === signed && byLabel.size === lines.length,
    "malformed",
    "the signatures of the answer have an empty line, or name a signer twice"
  );
  return byLabel;
}
async function signersOf(signed, lines, replicas, prefix = "") {
  const signers = [];
  for (const key of replicas.witnesses.values()) {
    const signature = lines.get(prefix + labelOf(key));
    if (!signature) continue;
    ensure(
      await verifiesEd25519(key.publicKey, signature, utf8(signed)),
      "invalid-signature",
      `the signature of ${key.name} does not match the answer`
    );
    signers.push(key);
  }
  return signers;
}
async function tablesOf(answer, lines, replicas) {
  const [listed, another] = [...lines].filter(([label]) => label.startsWith(`${TABLES}+`)).map(([label, rest]) => concat(fromHex(label.slice(TABLES.length + 1), KEY_ID_SIZE_BYTES), rest));
  if (!listed) return null;
  ensure(!another, "malformed", "the signatures of the answer have two lists of tables");
  const signed = `${TABLES}
${toHex(await sha256(utf8(answer)))}
${toHex(await sha256(listed))}
`;
  const signers = await signersOf(signed, lines, replicas, `${TABLES}:`);
  try {
    replicas.checkQuorum(signers);
  } catch (error) {
    if (error instanceof VerificationError && error.code === "unsigned") return null;
    throw error;
  }
  const members = decoded("the list of tables", () => parseJson(listed));
  return readProved(Tables, members, "the list of tables").tables;
}
function namesOf(keys) {
  return [...new Set(keys.map((key) => key.name))].sort();
}

// src/verify/records.ts
var Header = struct({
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
  state_root: optional(hash)
});
var Signature = struct({
  key: text,
  signature: text,
  authenticator_data: optional(text),
  client_data: optional(text)
});
var Signed = struct({ signatures: list(Signature), expires: optional(time), nonce: optional(text) });
var Information = struct({
  by: text,
  correction: optional(struct({ previous_at: text, reason: text })),
  erasure: optional(struct({ key: text, reason: text, table: text, versions: list(pair(count, count)) })),
  idempotency_key: optional(text),
  qldb: optional(text),
  signed: optional(Signed),
  statements: optional(list(struct({ digest: text, text })))
});
var Leaf = struct({
  op: oneOf("put", "delete"),
  commitment: hash,
  key: text,
  prev_seq: nullable(count),
  table: text,
  version: count,
  signed: optional(Signed)
});
function tableName(tableId) {
  return tableId.replace(/@.*/s, "");
}
function canonicalBytes(value) {
  return decoded("hashed JSON", () => utf8(canonical(value)));
}
function leafHash(record) {
  return sha256([0], canonicalBytes(record));
}
async function commitmentOf(salt, data) {
  return toHex(await sha256(fromHex(salt), data === void 0 ? [] : canonicalBytes(data)));
}
async function checkContent(leaf, salt, data) {
  if (salt === void 0) {
    ensure(data === void 0, "malformed", "data lacks the salt of its commitment");
    return;
  }
  ensure(
    leaf.op === "put" === (data !== void 0),
    "malformed",
    "data belongs to a put, and to nothing else"
  );
  ensure(
    await commitmentOf(salt, data) === leaf.commitment,
    "mismatch",
    "the content was changed: it does not hash to the commitment in the revision's leaf"
  );
}
async function provedInformation(header, info) {
  expect(`information of block ${header.seq}`, header.info, toHex(await sha256(canonicalBytes(info))));
  return readProved(Information, info, "info");
}

// src/verify/attachment.ts
var ATTACHMENTS_TABLE = "_stele_attachments";
var MANIFEST_KEY = /^m\.(\d+)\.([0-9a-f]{64})\.([0-9a-f]{32})$/;
var Manifest = openStruct({
  name: text,
  media_type: text,
  size_bytes: count,
  sha256: hash,
  table: text,
  key: text
});
async function filesIn({ revisions }) {
  const owner = revisions[0]?.leaf;
  const files = [];
  for (const { leaf, data } of revisions) {
    const [, tableNumber, keyHash2, id2] = MANIFEST_KEY.exec(leaf.key) ?? [];
    if (tableName(leaf.table) !== ATTACHMENTS_TABLE || !id2 || !data) continue;
    const manifest = Manifest(data, "manifest");
    const isNamed2 = manifest.table.endsWith(`@${tableNumber}`) && toHex(await sha256(utf8(manifest.key))) === keyHash2;
    ensure(
      isNamed2 && owner?.op === "put" && owner.table === manifest.table && owner.key === manifest.key,
      "mismatch",
      `file ${id2} was not committed with the document that it names`
    );
    files.push({ id: id2, manifest, version: owner.version });
  }
  return files;
}

// src/verify/merkle.ts
var inner = (left, right) => sha256([1], left, right);
var half = (number) => Math.floor(number / 2);
function* siblings(what, node, last, path2) {
  for (const sibling of path2) {
    ensure(last > 0, "invalid-proof", `${what}: the Merkle path is too long`);
    while (node === last && node % 2 === 0) [node, last] = [half(node), half(last)];
    yield [sibling, node % 2 === 1];
    [node, last] = [half(node), half(last)];
  }
  ensure(last === 0, "invalid-proof", `${what}: the Merkle path is too short`);
}
async function checkInclusion(what, leaf, index, path2, tree) {
  ensure(index < tree.size, "invalid-proof", `${what}: a tree of ${tree.size} has no leaf ${index}`);
  let hash2 = leaf;
  for (const [sibling, isLeft] of siblings(what, index, tree.size - 1, path2)) {
    hash2 = await (isLeft ? inner(sibling, hash2) : inner(hash2, sibling));
  }
  ensure(toHex(hash2) === tree.root, "invalid-proof", `${what}: the Merkle path does not lead to the root`);
}
async function checkConsistency(older, newer, path2) {
  const failure = `the journal of ${newer.size} blocks does not continue the one of ${older.size}`;
  ensure(0 < older.size && older.size <= newer.size, "invalid-proof", failure);
  if (older.size === newer.size) {
    ensure(path2.length === 0 && older.root === newer.root, "invalid-proof", failure);
    return;
  }
  let [node, last] = [older.size - 1, newer.size - 1];
  while (node % 2) [node, last] = [half(node), half(last)];
  const [first, ...rest] = node === 0 ? [fromHex(older.root), ...path2] : path2;
  ensure(first, "invalid-proof", failure);
  let [oldRoot, newRoot] = [first, first];
  for (const [sibling, isLeft] of siblings("consistency", node, last, rest)) {
    if (isLeft) oldRoot = await inner(sibling, oldRoot);
    newRoot = await (isLeft ? inner(sibling, newRoot) : inner(newRoot, sibling));
  }
  ensure(toHex(oldRoot) === older.root && toHex(newRoot) === newer.root, "invalid-proof", failure);
}
var TreeBuilder = class {
  size = 0;
  #levels = [];
  async append(leaf) {
    let [hash2, level] = [leaf, 0];
    for (let left = this.#levels[0]; left; left = this.#levels[level]) {
      hash2 = await inner(left, hash2);
      this.#levels[level++] = void 0;
    }
    this.#levels[level] = hash2;
    this.size += 1;
  }
  async root() {
    let hash2;
    for (const left of this.#levels) if (left) hash2 = hash2 ? await inner(left, hash2) : left;
    return toHex(hash2 ?? await sha256());
  }
};

// src/verify/proof-shape.ts
var PATH_LENGTH_MAX = 64;
var HISTORY_REVISIONS_MAX = 1e4;
var ROW_SIZE_BYTES = 80;
var BUCKET_ROWS_MAX = 12;
var STATE_SIBLINGS_MAX = 384;
function packed(sizeBytes, lengthMax) {
  const bytes = base64(sizeBytes * lengthMax);
  return (value, where) => decoded(where, () => split(bytes(value, where), sizeBytes));
}
var path = packed(HASH_SIZE_BYTES, PATH_LENGTH_MAX);
var StateProof = struct({
  bucket_depth: count,
  rows: packed(ROW_SIZE_BYTES, BUCKET_ROWS_MAX),
  siblings: packed(HASH_SIZE_BYTES, STATE_SIBLINGS_MAX),
  empty: optional(base64(STATE_SIBLINGS_MAX / 8))
});
var ShownHeader = struct({ header: object, path });
var Place = struct({ header: object, path, index: optional(count), leaf_path: optional(path) });
var ShownErasure = struct({ header: object, info: object, path });
var content = { leaf: object, salt: optional(hash), data: optional(object) };
var ShownRevision = struct({ ...content, place: optional(Place), erasure: optional(ShownErasure) });
var Entry = struct({
  revision: optional(ShownRevision),
  successor: optional(struct({ leaf: object, place: Place })),
  state: optional(StateProof),
  older: optional(list(ShownRevision, HISTORY_REVISIONS_MAX))
});
var DocumentProof = struct({
  checkpoint: text,
  document: Entry,
  table: Entry,
  seal: optional(ShownHeader)
});
var BlockProof = struct({ checkpoint: text, path });
var ShownBlock = struct({
  header: object,
  info: object,
  revisions: list(struct({ ...content, erased: optional(count) }))
});

// src/verify/checkpoint.ts
var treeHead = openStruct({ origin: text, size: count, root: hash });
function parseTreeHead(text2) {
  const [origin, size = "", encoded, ...extensions] = text2.slice(0, -1).split("\n");
  ensure(
    origin && /^(0|[1-9]\d{0,15})$/.test(size) && extensions.every(Boolean),
    "malformed",
    "the note is not a checkpoint"
  );
  const root = toHex(base64(HASH_SIZE_BYTES)(encoded, "checkpoint.root"));
  return treeHead({ origin, size: Number(size), root }, "checkpoint");
}
var TOO_FEW_COSIGNERS = "A receipt or export may have been made without a policy, before enough cosigners had signed: ask for a new one, made with this policy";
var OTHER_COSIGNERS = `${TOO_FEW_COSIGNERS}. Other keys have signed it, too. ${OTHER_KEYS}`;
async function verifyCheckpoint(note, policy, origin) {
  checkPolicy(policy);
  const logs = await policy.logKeys(text(origin, "origin"));
  const { text: text2, lines } = splitNote(text(note, "checkpoint"));
  const signers = await noteSigners(text2, lines, [...logs, ...policy.witnesses.values()]);
  const head = parseTreeHead(text2);
  expect("origin of the checkpoint", origin, head.origin);
  const log = logs.find((key) => signers.includes(key));
  ensure(
    log,
    "unsigned",
    `the trusted log key ${logs.map(labelOf).join(", ")} did not sign the checkpoint. ${OTHER_KEYS}`
  );
  const likelyCause = lines.length > signers.length ? OTHER_COSIGNERS : TOO_FEW_COSIGNERS;
  const cosigners = policy.checkQuorum(signers, "checkpoint", likelyCause);
  return Object.freeze({ ...head, note, log: labelOf(log), cosigners });
}
async function verifyGrowth(older, newer, path2) {
  const [from, to] = [treeHead(older, "older"), treeHead(newer, "newer")];
  const hashes = list(hash, PATH_LENGTH_MAX)(path2, "path").map((each) => fromHex(each));
  expect("origin of the later checkpoint", from.origin, to.origin);
  if (from.size === 0 && to.size > 0 && hashes.length === 0) return;
  await checkConsistency(from, to, hashes);
}

// src/verify/disclosure.ts
var NO_KEY = "/";
function holdWarning(receipt) {
  const { proof, block } = receipt;
  const revision = proof?.table?.revision ?? block?.revisions[0];
  const entry = revision?.leaf?.table === "$tables@0" ? revision.data : void 0;
  const ids = entry?.holds?.filter((each) => each.key !== NO_KEY).map((each) => each.id);
  if (!entry || !ids?.length) return void 0;
  return `the receipt shows the key, reason and author of hold ${ids.join(", ")} on table ${entry.name}: \`stele hold conceal\` keeps holds out of later receipts of the present`;
}

// src/verify/responses.ts
var metadata = { version: count, seq: count, tx: text, at: text, signers: optional(list(text)) };
var DocumentResponse = openStruct({ ...metadata, key: text, data: object, proof: object });
var Revisions = openStruct({ revision: optional(object), older: optional(list(object)) });
async function verifyBlock(response, verifier) {
  const { proof, header, info, revisions } = object(response, "response");
  return verifier.block(proof, { header, info, revisions });
}
function foundIn({ revision, tableState }) {
  if (!revision)
    return { active: "not-found", dropped: "table-dropped", absent: "table-unknown" }[tableState];
  if (revision.op === "delete") return "gone";
  checkNotWithheld(revision);
  return revision.opened ? "document" : "erased";
}
function checkNotWithheld({ op, opened, erasedBy, version }) {
  ensure(
    op === "delete" || opened || erasedBy !== null,
    "incomplete",
    `the content of version ${version} is withheld`
  );
}
function checkMetadata(stated, revision) {
  for (const name of ["version", "seq", "tx", "at"])
    expect(name, revision[name], stated[name]);
  expect("signers", JSON.stringify(revision.signers), JSON.stringify(stated.signers ?? []));
}
function shownRevisions(proof) {
  const { revision, older = [] } = Revisions(proof.document, "proof.document");
  return revision ? [revision, ...older] : older;
}
function withContents(proof, contents) {
  const filled = shownRevisions(proof).map((revision, index) => {
    const data = contents[index];
    ensure(!("data" in revision), "malformed", "a document belongs in the response, not in its proof");
    return data ? { ...revision, data } : revision;
  });
  expect("revisions with proofs", contents.length, filled.length, "incomplete");
  const document = { ...object(proof.document, "proof.document") };
  if (document.revision) document.revision = filled.shift() ?? null;
  if (document.older) document.older = filled;
  return { ...proof, document };
}

// src/verify/history.ts
var CONTEXTS_TABLE = "_stele_contexts";
var ContextProof = struct({ table: text, salt: hash, index: count, leaf_path: path });
var Listed = openStruct({
  ...metadata,
  op: text,
  data: optional(object),
  erased: optional(count),
  principal: optional(text),
  context: optional(object),
  author_proof: optional(openStruct({ info: optional(object), context: optional(ContextProof) }))
});
var HistoryResponse = openStruct({ proof: object, revisions: list(Listed, HISTORY_REVISIONS_MAX) });
var Placed = openStruct({ place: openStruct({ header: Header }) });
function readHistory(response) {
  const { proof, revisions } = HistoryResponse(response, "response");
  return {
    listed: revisions,
    proof: withContents(
      proof,
      revisions.map((each) => each.data)
    )
  };
}
async function verifyHistory(response, verifier, question) {
  const { listed, proof } = readHistory(response);
  const later = laterRevision(question);
  const { checkpoint, table, revision, older, ...declared } = await verifier.history(
    proof,
    question.table,
    question.key,
    later
  );
  ensure(
    revision || !later?.version,
    "incomplete",
    `the history ends at version ${later?.version}, not at 0`
  );
  const [proven, shown] = [[revision, ...older], shownRevisions(proof)];
  const revisions = [];
  for (const [index, stated] of listed.entries()) {
    const each = proven[index];
    ensure(each, "incomplete", `version ${stated.version} lacks its proof`);
    checkNotWithheld(each);
    checkMetadata(stated, each);
    expect("op", each.op, stated.op);
    expect("erasure block", each.erasedBy, stated.erased ?? null);
    revisions.push({
      ...each,
      ...await provedAuthor(Placed(shown[index], "revision").place.header, stated)
    });
  }
  const { declaration, entrySeq } = question.previous ?? declared;
  return { checkpoint, table, declaration, entrySeq, revisions };
}
function laterRevision({ previous, before }) {
  if (!previous) return before === void 0 ? void 0 : { version: count(before, "before") };
  const last = previous.revisions.at(-1);
  ensure(last && previous.table, "broken-chain", "an empty history has no further page");
  return { version: last.version, prevSeq: last.prevSeq, tableId: previous.table };
}
async function provedAuthor(header, stated) {
  const { author_proof: proof, context = null } = stated;
  const principal = proof?.info ? (await provedInformation(header, proof.info)).by : null;
  if (principal !== null) expect(`principal of block ${header.seq}`, principal, stated.principal ?? null);
  if (context) {
    const what = `the context of block ${header.seq}`;
    ensure(
      proof?.context && tableName(proof.context.table) === CONTEXTS_TABLE,
      "malformed",
      `${what} lacks its proof`
    );
    const { table, salt, index, leaf_path } = proof.context;
    const commitment = await commitmentOf(salt, context);
    const leaf = await leafHash({ commitment, key: header.tx, op: "put", prev_seq: null, table, version: 0 });
    await checkInclusion(what, leaf, index, leaf_path, {
      size: header.revision_count,
      root: header.revision_root
    });
  }
  return { principal, context };
}

// src/verify/signatures.ts
var PASSKEY = concat([255], utf8("stele-webauthn-es256"));
var POINT_SIZE_BYTES = 65;
var ED25519_KEY_SIZE_BYTES = 32;
var PASSKEY_SIZE_BYTES = HASH_SIZE_BYTES + POINT_SIZE_BYTES;
var KEY_LENGTH_MAX = 512;
var SIGNATURES_MAX = 16;
var SIGNATURE_PART_SIZE_BYTES_MAX = 1536;
var USER_PRESENT_AND_VERIFIED = 5;
var INVISIBLE = /[\0- \x7f-\xa0\xad\u061c\u180e\u2000-\u200f\u2028-\u202f\u205f-\u206f\ufeff\u{e0000}-\u{e0fff}]/u;
var signaturePart = base64(SIGNATURE_PART_SIZE_BYTES_MAX);
async function parseSigner(text2) {
  const key = await parseKey(text2);
  const material = concat([key.type], key.publicKey);
  const fits2 = key.type === ED25519 ? key.publicKey.length === ED25519_KEY_SIZE_BYTES : startsWith(material, PASSKEY) && material.length === PASSKEY.length + PASSKEY_SIZE_BYTES;
  ensure(
    fits2 && [...text2].length <= KEY_LENGTH_MAX && !INVISIBLE.test(key.name),
    "invalid-signature",
    `${brief(text2)} is not the verifier key of an Ed25519 key or a passkey`
  );
  return key;
}
async function identitiesOf(verifierKeys) {
  const keys = await Promise.all(verifierKeys.map(parseSigner));
  return new Set(keys.map((key) => toHex(key.publicKey.subarray(-POINT_SIZE_BYTES))));
}
async function signersOfLeaf(ledger, leaf, at) {
  const { commitment, key, op, table, version, signed } = leaf;
  return signed ? signersOf2({ commitment, key, ledger, op, table, version }, signed, at) : [];
}
async function checkErasureSignatures(ledger, { erasure, signed }, at) {
  if (!signed) return;
  ensure(erasure, "malformed", "signatures belong to the information of an erasure alone");
  await signersOf2({ ...erasure, ledger, op: "erase" }, signed, at);
}
async function signersOf2(members, { signatures, ...limits }, at) {
  ensure(
    !at || !limits.expires || at <= limits.expires,
    "invalid-signature",
    `the signatures expired at ${limits.expires}, and it was ${at}`
  );
  const keys = signatures.map((each) => each.key);
  ensure(
    0 < keys.length && keys.length <= SIGNATURES_MAX && (await identitiesOf(keys)).size === keys.length,
    "invalid-signature",
    `a signed write has 1 to ${SIGNATURES_MAX} signatures of different keys`
  );
  const statement = concat(
    canonicalBytes({ ...members, ...limits, statement: "stele.write/v1" }),
    utf8("\n")
  );
  for (const signature of signatures) {
    const key = await parseSigner(signature.key);
    ensure(
      await hasSigned2(key, statement, signature),
      "invalid-signature",
      `the signature of ${key.name} is not of this write`
    );
  }
  return keys;
}
async function hasSigned2(key, statement, shown) {
  const signature = signaturePart(shown.signature, "signature");
  if (key.type === ED25519) {
    return !shown.authenticator_data && !shown.client_data && verifiesEd25519(key.publicKey, signature, statement);
  }
  const authenticatorData = signaturePart(shown.authenticator_data, "authenticator_data");
  const clientData = signaturePart(shown.client_data, "client_data");
  const client = object(
    decoded("client_data", () => parseJson(clientData)),
    "client_data"
  );
  const challenge = toBase64(await sha256(statement)).replaceAll("+", "-").replaceAll("/", "_").replace("=", "");
  return client.type === "webauthn.get" && client.challenge === challenge && startsWith(authenticatorData, key.publicKey.subarray(-PASSKEY_SIZE_BYTES, -POINT_SIZE_BYTES)) && ((authenticatorData[HASH_SIZE_BYTES] ?? 0) & USER_PRESENT_AND_VERIFIED) === USER_PRESENT_AND_VERIFIED && verifiesEs256(
    key.publicKey.subarray(-POINT_SIZE_BYTES),
    signature,
    concat(authenticatorData, await sha256(clientData))
  );
}

// src/verify/approvals.ts
var requiredSigners = struct({
  table: matching(isName, "the name of a table"),
  keys: list(text),
  required: optional(count),
  ledger: optional(matching(isLedgerName, "the name of a ledger")),
  sinceSeq: optional(count)
});
var Approvals = struct({
  since: count,
  rules: optional(
    list(struct({ operation: oneOf("put", "delete", "erase"), required: count, approvers: list(text) }))
  ),
  signed: optional(Signed)
});
async function demandsOn(ledger, signers) {
  const demands = list(requiredSigners)(signers, "signers");
  for (const { keys, required = 1 } of demands) {
    const { size } = await identitiesOf(keys);
    ensure(0 < required && required <= size, "invalid-policy", `cannot require ${required} of ${size} keys`);
  }
  return demands.filter((each) => (each.ledger ?? ledger) === ledger);
}
function signedSinceSeq(demands, table) {
  const own = demands.filter((each) => each.table.toLowerCase() === table.toLowerCase());
  return own.length ? Math.max(...own.map((each) => each.sinceSeq ?? 0)) : void 0;
}
async function checkDemands(demands, table, revision) {
  for (const { table: name, keys, required = 1, sinceSeq = 0 } of demands) {
    if (name.toLowerCase() === table.toLowerCase() && revision.seq >= sinceSeq)
      await checkSigned(required, keys, revision);
  }
}
async function checkApproved(approvals, revision) {
  if (!approvals || revision.seq < approvals.since) return;
  const rule = approvals.rules?.find((each) => each.operation === revision.op);
  if (rule) await checkSigned(rule.required, rule.approvers, revision);
}
async function checkSigned(required, keys, { seq, signers }) {
  const signed = await identitiesOf(signers);
  const found = [...await identitiesOf(keys)].filter((each) => signed.has(each)).length;
  const names = keys.map((each) => each.split("+")[0]).join(", ");
  ensure(
    found >= required,
    "unapproved",
    `the revision of block ${seq} has ${found} of the ${required} signatures needed from ${names}`
  );
}

// src/verify/block.ts
async function provedContents(header, shown) {
  expect(`revisions of block ${header.seq}`, header.revision_count, shown.revisions.length);
  const tree = new TreeBuilder();
  for (const { leaf } of shown.revisions) await tree.append(await leafHash(leaf));
  expect(`root over the revisions of block ${header.seq}`, header.revision_root, await tree.root());
  const info = await provedInformation(header, shown.info);
  await checkErasureSignatures(header.ledger, info, header.at);
  const revisions = [];
  for (const revision of shown.revisions) {
    const leaf = readProved(Leaf, revision.leaf, "leaf");
    await checkContent(leaf, revision.salt, revision.data);
    revisions.push({ ...revision, leaf, signers: await signersOfLeaf(header.ledger, leaf, header.at) });
  }
  return { header, info, revisions };
}

// src/verify/entry.ts
function checkOnly(entry, ...allowed) {
  const other = Object.keys(entry).find((name) => !allowed.some((each) => each === name));
  ensure(!other, "malformed", `the member ${other} does not belong to this claim`);
}
var EntryVerifier = class {
  constructor(journal, entry, tableId, key) {
    this.journal = journal;
    this.entry = entry;
    this.tableId = tableId;
    this.key = key;
  }
  journal;
  entry;
  tableId;
  key;
  /** The last erasure shown. A history shows each only with the first of its revisions. */
  #erasure;
  /** The newest revision at a moment, or as of the checkpoint. A later time means the checkpoint. */
  async newest(moment) {
    const { journal, entry } = this;
    if (moment && "seq" in moment) {
      ensure(
        moment.seq < journal.checkpoint.size,
        "invalid-proof",
        `the checkpoint does not cover block ${moment.seq}`
      );
    }
    if (!moment || !entry.successor) {
      checkOnly(entry, "revision", "state");
      return this.#notAfter(moment, await this.#inStateMap());
    }
    checkOnly(entry, "revision", "successor");
    const later = await this.#successor(entry.successor, moment);
    const found = entry.revision ? await this.#revision(entry.revision) : null;
    if (found) checkFollows(later, found);
    else ensure(later.version === 0, "invalid-proof", `version ${later.version} has one before it`);
    return this.#notAfter(moment, found);
  }
  async version(version, moment) {
    const { entry } = this;
    if (entry.revision) {
      checkOnly(entry, "revision");
      const found = await this.#revision(entry.revision);
      expect("version", version, found.version);
      return this.#notAfter(moment, found);
    }
    if (entry.successor && moment) {
      checkOnly(entry, "successor");
      const later = await this.#successor(entry.successor, moment);
      ensure(
        later.version <= version,
        "invalid-proof",
        `version ${later.version} does not show version ${version} missing`
      );
    } else {
      checkOnly(entry, "state");
      const row = await this.journal.stateRow(this.tableId, this.key, entry.state);
      ensure(!row || row.version < version, "invalid-proof", `version ${version} exists, and is not shown`);
    }
    return null;
  }
  /** Revisions without gaps, newest first: from the newest one on, or those just before `later`. */
  async history(later) {
    if (later) {
      checkOnly(this.entry, "older");
      return this.#older(later);
    }
    checkOnly(this.entry, "revision", "state", "older");
    const newest = await this.#inStateMap();
    return newest ? [newest, ...await this.#older(newest)] : [];
  }
  async #older(later) {
    const found = [];
    for (const shown of this.entry.older ?? []) {
      const revision = await this.#revision(shown);
      checkFollows(found.at(-1) ?? later, revision);
      found.push(revision);
    }
    return found;
  }
  #notAfter(moment, found) {
    ensure(
      !moment || !found || this.journal.isBy(moment, found),
      "invalid-proof",
      "the revision was written after the moment in question"
    );
    return found;
  }
  async #successor(shown, moment) {
    const { leaf, seq, at } = await this.#leaf(shown.leaf, shown.place);
    ensure(
      !this.journal.isBy(moment, { seq, at }),
      "invalid-proof",
      "the successor was written by the moment in question"
    );
    return { version: leaf.version, prevSeq: leaf.prev_seq };
  }
  async #inStateMap() {
    const row = await this.journal.stateRow(this.tableId, this.key, this.entry.state);
    if (!row) {
      checkOnly(this.entry, "state");
      return null;
    }
    ensure(this.entry.revision, "incomplete", `version ${row.version} exists, and is not shown`);
    return this.#revision(this.entry.revision, row);
  }
  async #revision(shown, row) {
    const { leaf, seq, tx, at } = await this.#leaf(shown.leaf, shown.place, row);
    const opened = shown.salt !== void 0;
    await checkContent(leaf, shown.salt, shown.data);
    ensure(!opened || !shown.erasure, "malformed", "content is shown together with its erasure");
    return {
      version: leaf.version,
      seq,
      op: leaf.op,
      prevSeq: leaf.prev_seq,
      tx,
      at,
      data: shown.data ?? null,
      opened,
      erasedBy: opened ? null : await this.#erasedBy(leaf.version, seq, shown.erasure),
      signers: await signersOfLeaf(this.journal.ledgerId, leaf, at)
    };
  }
  /** Proves a leaf by its row in the state map, its inclusion path, or both. */
  async #leaf(shown, place, row) {
    const hash2 = await leafHash(shown);
    ensure(
      !row || equal(hash2, row.leafHash) && shown.version === row.version,
      "mismatch",
      "the revision is not the one that the state map names"
    );
    let header;
    if (place) {
      header = await this.journal.header(place, "tx");
      if (row) expect("block of the newest revision", row.seq, header.seq);
      if (!row || place.index !== void 0 || place.leaf_path) {
        ensure(
          place.index !== void 0 && place.leaf_path,
          "incomplete",
          "the revision lacks its path within the block"
        );
        await checkInclusion("revision", hash2, place.index, place.leaf_path, {
          size: header.revision_count,
          root: header.revision_root
        });
      }
    }
    const seq = (header ?? row)?.seq;
    ensure(seq !== void 0, "incomplete", "the revision lacks its inclusion path");
    const leaf = readProved(Leaf, shown, "leaf");
    expect("table of the leaf", this.tableId, leaf.table);
    expect("key of the leaf", this.key, leaf.key);
    ensure(
      leaf.prev_seq === null === (leaf.version === 0) && (leaf.prev_seq ?? 0) <= seq,
      "broken-chain",
      `version ${leaf.version} of block ${seq} cannot have prev_seq ${leaf.prev_seq}`
    );
    return { leaf, seq, tx: header?.tx ?? null, at: header?.at ?? null };
  }
  async #erasedBy(version, seq, shown) {
    if (shown) {
      const header = await this.journal.header(shown, "erasure");
      const info = await provedInformation(header, shown.info);
      await checkErasureSignatures(this.journal.ledgerId, info, header.at);
      ensure(
        info.erasure?.table === this.tableId && info.erasure.key === this.key,
        "mismatch",
        "the erasure does not name this document"
      );
      this.#erasure = { seq: header.seq, versions: info.erasure.versions };
    }
    if (!this.#erasure?.versions.some(([first, last]) => first <= version && version <= last)) {
      ensure(!shown, "mismatch", `the erasure does not name version ${version}`);
      return null;
    }
    ensure(this.#erasure.seq > seq, "broken-chain", `the erasure precedes version ${version}`);
    return this.#erasure.seq;
  }
};
function checkFollows(later, before) {
  expect(`version before ${later.version}`, later.version - 1, before.version, "broken-chain");
  if (later.prevSeq !== void 0)
    expect(`block of version ${before.version}`, later.prevSeq, before.seq, "broken-chain");
}

// src/verify/catalogue.ts
var CATALOGUE = "$tables@0";
var TableEntry = openStruct({
  state: oneOf("active", "dropped"),
  created_seq: optional(count),
  approvals: optional(Approvals),
  declaration: optional(object)
});
async function provedTable(journal, entry, name, moment) {
  const found = await new EntryVerifier(journal, entry, CATALOGUE, name).newest(moment);
  if (!found) return null;
  ensure(found.data?.name === name, "malformed", `the proof lacks the entry of table ${name}`);
  const { state, created_seq, approvals, declaration } = readProved(TableEntry, found.data, `table ${name}`);
  readProved(optional(Declaration), declaration, `declaration of ${name}`);
  ensure(
    state === "active" || !approvals?.rules?.length,
    "unapproved",
    `table ${name} cannot be dropped with its approval rules`
  );
  const isCreation = state === "active" && created_seq === void 0;
  const createdSeq = isCreation ? found.seq : created_seq ?? found.prevSeq ?? 0;
  if (isCreation) ensure(!approvals, "malformed", `the new table ${name} must have no rules`);
  else
    ensure(
      0 < createdSeq && createdSeq <= (found.prevSeq ?? 0),
      "malformed",
      `no earlier revision has created table ${name}`
    );
  return {
    id: `${name}@${createdSeq}`,
    state,
    approvals,
    declaration,
    entry: found.data,
    entrySeq: found.seq
  };
}

// src/verify/state-map.ts
var HASH_BITS = 256;
var EMPTY = new Uint8Array(HASH_SIZE_BYTES);
async function keyHash(ledgerId, tableId, key) {
  const table = utf8(tableId);
  const length = new Uint8Array(4);
  new DataView(length.buffer).setUint32(0, table.length);
  return toBigInt(await sha256([4], fromHex(ledgerId, ID_SIZE_BYTES), length, table, utf8(key)));
}
async function provedRow(proof, key, root) {
  const { bucket_depth: depth, rows } = proof;
  ensure(
    depth <= HASH_BITS && depth % 2 === 0,
    "malformed",
    `state map: the depth must be even, and at most ${HASH_BITS}`
  );
  const siblings2 = allSiblings(proof);
  ensure(
    depth === 0 || siblings2.slice(0, 3).some((each) => each !== EMPTY),
    "invalid-proof",
    "state map: the node above the bucket has too few rows to be divided"
  );
  const shift = BigInt(HASH_BITS - depth);
  const found = findRow(rows, key, shift);
  let node = rows.length ? await sha256([2, depth / 2], ...rows) : EMPTY;
  for (let path2 = key >> shift; siblings2.length; path2 >>= 2n) {
    const children = siblings2.splice(0, 3);
    children.splice(Number(path2 & 3n), 0, node);
    node = await sha256([3], ...children);
  }
  ensure(toHex(node) === root, "invalid-proof", "the state map does not lead to the root in the seal");
  return found;
}
function findRow(rows, key, shift) {
  let found = null;
  let before = -1n;
  for (const row of rows) {
    const field = (start, end) => toBigInt(row.subarray(start, end));
    const hash2 = field(0, 32);
    ensure(hash2 > before, "malformed", "state map: rows are not in order");
    ensure(hash2 >> shift === key >> shift, "invalid-proof", "state map: a row is of another bucket");
    if (hash2 === key)
      found = { version: Number(field(32, 40)), seq: Number(field(40, 48)), leafHash: row.subarray(48) };
    before = hash2;
  }
  return found;
}
function allSiblings({ bucket_depth: depth, siblings: siblings2, empty }) {
  const length = 3 * depth / 2;
  const marks = Array.from(empty ?? [], (byte) => byte.toString(2).padStart(8, "0")).join("");
  ensure(
    !empty || empty.length === Math.ceil(length / 8) && marks.includes("1") && !marks.includes("1", length),
    "malformed",
    `state map: empty must be ${length} bits, not all of them 0`
  );
  const shown = [...siblings2];
  const all = Array.from({ length }, (_, index) => {
    if (marks[index] === "1") return EMPTY;
    const sibling = shown.shift();
    ensure(sibling && !equal(sibling, EMPTY), "malformed", "state map: a sibling is missing");
    return sibling;
  });
  ensure(shown.length === 0, "malformed", "state map: there are too many siblings");
  return all;
}

// src/verify/journal.ts
var Journal = class _Journal {
  constructor(checkpoint, ledgerId) {
    this.checkpoint = checkpoint;
    this.ledgerId = ledgerId;
  }
  checkpoint;
  ledgerId;
  #seal;
  static async open(checkpoint, ledgerId, shownSeal) {
    const journal = new _Journal(checkpoint, ledgerId);
    if (!shownSeal) return journal;
    const seal = await journal.header(shownSeal, "seal");
    expect("block of the seal", checkpoint.size - 1, seal.seq);
    ensure(
      seal.state_root && seal.corrections?.length !== 0,
      "malformed",
      "the seal lacks its state root or corrections"
    );
    let before = { seq: 0, at: "" };
    for (const [seq, at] of seal.corrections ?? []) {
      ensure(
        before.seq < seq && seq < seal.seq && before.at < at,
        "malformed",
        "corrections must ascend, and precede the seal"
      );
      before = { seq, at };
    }
    journal.#seal = seal;
    return journal;
  }
  /** Proves that a header is in the journal, and of this kind, if one is given. */
  async header(shown, kind) {
    const seq = count(shown.header.seq, "header.seq");
    await checkInclusion(`block ${seq}`, await leafHash(shown.header), seq, shown.path, this.checkpoint);
    const header = readProved(Header, shown.header, "header");
    expect("ledger id", this.ledgerId, header.ledger);
    if (kind) {
      expect(`kind of block ${seq}`, kind, header.kind);
      const foreign = [
        "codec",
        "hash_profile",
        "name",
        ...kind === "seal" ? [] : ["state_root", "corrections"]
      ];
      ensure(
        !foreign.some((name) => name in header),
        "malformed",
        `block ${seq} has members of another kind of block`
      );
    }
    return header;
  }
  async stateRow(tableId, key, proof) {
    ensure(
      proof && this.#seal?.state_root,
      "incomplete",
      "the proof lacks the state map, or the seal that commits to it"
    );
    return provedRow(proof, await keyHash(this.ledgerId, tableId, key), this.#seal.state_root);
  }
  /** Whether a block is at or before a moment. A correction of the ledger's time moves earlier blocks back. */
  isBy(moment, { seq, at }) {
    if ("seq" in moment) return seq <= moment.seq;
    ensure(
      at && this.#seal,
      "incomplete",
      `a proof as of a time needs the seal, and the header of block ${seq}`
    );
    return at <= moment.at || (this.#seal.corrections ?? []).some(([corrected, then]) => seq < corrected && then <= moment.at);
  }
};

// src/format/index-keys.ts
var EXPONENT_MAX = 127;
var INSTANT_SIZE_BYTES = 9;
function integerHex(value, sizeBytes) {
  return BigInt.asUintN(8 * sizeBytes, BigInt(value)).toString(16).padStart(2 * sizeBytes, "0");
}
function encodeKey(value) {
  if (value === null) return "70";
  switch (typeof value) {
    case "boolean":
      return value ? "11" : "10";
    case "number":
      return `20${floatKey(value)}`;
    case "bigint":
      return `30${integerHex(value, INSTANT_SIZE_BYTES)}`;
    case "string":
      return `40${toHex(utf8(value.replaceAll("", "").replaceAll("\0", "")))}00`;
    default:
      return decimalKey(value);
  }
}
function floatKey(value) {
  const view = new DataView(new ArrayBuffer(8));
  view.setFloat64(0, value === 0 ? 0 : value);
  const bits = view.getBigUint64(0);
  return integerHex(value < 0 ? ~bits : bits | 1n << 63n, 8);
}
function decimalKey({ isNegative, digits, exponent }) {
  if (!digits) return "22";
  const biased = Math.max(0, Math.min(exponent, EXPONENT_MAX) + EXPONENT_MAX);
  const size = Uint8Array.of(biased, ...utf8(digits), 0);
  return isNegative ? `21${toHex(size.map((byte) => ~byte))}` : `23${toHex(size)}`;
}
function endOf(start) {
  let stem = start;
  while (stem.endsWith("ff")) stem = stem.slice(0, -2);
  return stem && stem.slice(0, -2) + integerHex(Number.parseInt(stem.slice(-2), 16) + 1, 1);
}
function compared(operator, value) {
  const key = encodeKey(value);
  const code = key.slice(0, 2);
  const [first, last] = typeof value === "boolean" ? ["10", "11"] : typeof value === "object" ? ["21", "23"] : [code, code];
  return {
    low: operator.startsWith("<") ? first : operator === ">" ? endOf(key) : key,
    high: operator.startsWith(">") ? endOf(last) : operator === "<" ? key : endOf(key)
  };
}

// src/verify/provable.ts
var RootDocument = struct({ erased: count, root: hash });
var IndexDefinition = struct({
  name: text,
  created_seq: count,
  fields: list(text),
  unique: flag,
  roots: optional(text),
  sum: optional(text)
});
async function provedIndex(journal, head, name, index, demands) {
  const table = await provedTable(journal, head.table, name);
  ensure(table?.state === "active" && table.entry, "mismatch", `the proof shows no table ${brief(name)}`);
  const listed = list(object)(table.entry.indexes ?? [], "indexes").find((each) => each.name === index);
  const definition = readProved(optional(IndexDefinition), listed, "index");
  ensure(
    definition?.roots && 0 < definition.created_seq && definition.created_seq < journal.checkpoint.size,
    "mismatch",
    `the proof shows no provable index ${brief(index)}`
  );
  const roots = await provedTable(journal, head.root.table, tableName(definition.roots));
  ensure(
    roots?.id === definition.roots && roots.state === "active" && roots.entry?.system === true,
    "mismatch",
    "the root is not in the system table that the index names"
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
    admit: (leaf, place) => admitted(journal, table, demands, leaf, place)
  };
}
async function admitted(journal, table, demands, shown, place) {
  const leaf = readProved(Leaf, shown, "leaf");
  expect("table of the leaf", table.id, leaf.table);
  const entry = { revision: { leaf: shown, place } };
  const placed = place && await new EntryVerifier(journal, entry, table.id, leaf.key).version(leaf.version);
  const revision = placed ?? {
    op: leaf.op,
    seq: journal.checkpoint.size - 1,
    signers: await signersOfLeaf(journal.ledgerId, leaf, null)
  };
  await checkApproved(table.approvals, revision);
  await checkDemands(demands, tableName(table.id), revision);
  return leaf;
}
function documentField(declaration) {
  return { type: "OBJECT", fields: readProved(Declaration, declaration ?? {}, "declaration").fields };
}
function layoutOf({ name, fields, sum }, document) {
  const indexed = (written) => {
    const path2 = parsePath(written);
    const field = fieldAt(document, path2);
    ensure(field, "malformed", `field ${brief(written)} of index ${brief(name)} is not declared`);
    return { path: path2, field };
  };
  return { name, document, fields: fields.map(indexed), sum: sum === void 0 ? void 0 : indexed(sum) };
}
function valuesKey(fields, data) {
  const values3 = fields.map(({ path: path2, field }) => {
    const stored = valueAt(data, path2) ?? null;
    const value = stored === null ? null : keyValue(field, stored);
    ensure(value !== void 0, "mismatch", `field ${field.name} of a row is not a valid ${field.type}`);
    return encodeKey(value);
  });
  return values3.join("");
}
function entryOf({ fields, sum }, key, data) {
  const amount = sum ? amountOf(sum.field, valueAt(data, sum.path)) : 0n;
  ensure(amount !== void 0, "mismatch", "a row has no amount of the declared type");
  return { treeKey: `${valuesKey(fields, data)}${toHex(utf8(key))}00`, amount };
}

// src/verify/range-shape.ts
var BUCKET_ENTRIES_MAX = 32;
var KEY_DIGITS_MAX = 512;
var BOUND_DIGITS_MAX = KEY_DIGITS_MAX + 2;
var CHILDREN_MAX = 16;
var RANGES_MAX = 1e3;
function hex2(digitsMax, form = /^(?:[0-9a-f]{2})*$/) {
  return matching(
    (found) => found.length <= digitsMax && form.test(found),
    `hex of at most ${digitsMax} digits`
  );
}
var unitsText = matching((found) => /^(?:0|-?[1-9]\d{0,59})$/.test(found), "an integer as text");
var units = (value, where) => BigInt(unitsText(value, where));
var bounds = struct({ low: optional(hex2(BOUND_DIGITS_MAX)), high: optional(hex2(BOUND_DIGITS_MAX)) });
var range = (value, where) => {
  const { low = "", high = "" } = bounds(value, where);
  return { low, high };
};
var RangeRequest = struct({
  ranges: list(range, RANGES_MAX),
  rows: optional(flag),
  descending: optional(flag),
  limit: optional(nullable(count)),
  signed_since_seq: optional(count)
});
var Head = struct({ root: DocumentProof, table: Entry });
var Inner = struct({
  prefix: hex2(KEY_DIGITS_MAX - 1, /^[0-9a-f]*$/),
  digits: hex2(CHILDREN_MAX, /^(?=..)0?1?2?3?4?5?6?7?8?9?a?b?c?d?e?f?$/),
  counts: list(count, CHILDREN_MAX),
  sums: list(units, CHILDREN_MAX),
  hashes: path
});
var ShownDocument = struct({ at: count, leaf: object, salt: hash, data: object, place: optional(Place) });
var ShownKey = struct({ at: count, key: hex2(KEY_DIGITS_MAX), tag: hash });
var Bucket = struct({
  amounts: list(units, BUCKET_ENTRIES_MAX),
  hashes: path,
  shown: list(
    (value, where) => ("key" in object(value, where) ? ShownKey : ShownDocument)(value, where),
    BUCKET_ENTRIES_MAX
  )
});

// src/verify/proof.ts
var CHECKPOINTS_CACHED_MAX = 16;
var readMoment = (value, where) => ("seq" in object(value, where) ? struct({ seq: count }) : struct({ at: time }))(value, where);
var readQuestion = openStruct({
  table: text,
  key: text,
  version: optional(count),
  moment: optional(readMoment)
});
var ProofVerifier = class _ProofVerifier {
  constructor(policy, origin, ledgerId, demands) {
    this.policy = policy;
    this.origin = origin;
    this.ledgerId = ledgerId;
    this.demands = demands;
  }
  policy;
  origin;
  ledgerId;
  demands;
  #checkpoints = /* @__PURE__ */ new Map();
  static async create({ policy, origin, ledgerId, signers = [] }) {
    checkPolicy(policy);
    const demands = await asPolicy("required signers", demandsOn(ledgerOf(text(origin, "origin")), signers));
    return new _ProofVerifier(policy, origin, id(ledgerId, "ledger id"), demands);
  }
  async checkpoint(note) {
    let checkpoint = this.#checkpoints.get(note);
    if (!checkpoint) {
      checkpoint = verifyCheckpoint(note, this.policy, this.origin);
      if (this.#checkpoints.size >= CHECKPOINTS_CACHED_MAX) this.#checkpoints.clear();
      this.#checkpoints.set(note, checkpoint);
    }
    return checkpoint;
  }
  /** A revision, a delete, or nothing. A dropped table shows only revisions asked for by version. */
  async document(proof, question) {
    const { table: name, key, version, moment } = readQuestion(question, "question");
    const { journal, table, entry } = await this.#open(proof, name, moment);
    if (!table || table.state === "dropped" && version === void 0) {
      checkOnly(entry);
      return this.#proven(journal, table);
    }
    const verifier = new EntryVerifier(journal, entry, table.id, key);
    const found = await (version === void 0 ? verifier.newest(moment) : verifier.version(version, moment));
    return this.#proven(journal, table, found ? [found] : []);
  }
  /**
   * Revisions without gaps, from the newest one on. The history is complete if the last one is version 0.
   *
   * With `later`, they are those just before it, in the table that an earlier page proved.
   */
  async history(proof, name, key, later) {
    const { journal, table: named, entry } = await this.#open(proof, name);
    const table = later?.tableId && later.tableId !== named?.id ? { id: later.tableId, state: "dropped", approvals: void 0, declaration: void 0 } : named;
    if (!table) {
      checkOnly(entry);
      return this.#proven(journal, table);
    }
    return this.#proven(
      journal,
      table,
      await new EntryVerifier(journal, entry, table.id, text(key, "key")).history(later)
    );
  }
  /** The table that has the name. Covers none of its documents. */
  async table(proof, name) {
    const { journal, table, entry } = await this.#open(proof, name);
    checkOnly(entry);
    return this.#proven(journal, table);
  }
  /** A provable index with its current root, from the first line of a range proof. */
  async index(proof, table, index) {
    const head = Head(proof, "head");
    const journal = await Journal.open(
      await this.checkpoint(head.root.checkpoint),
      this.ledgerId,
      head.root.seal
    );
    return provedIndex(journal, head, text(table, "table"), text(index, "index"), this.demands);
  }
  /** A block of the journal, with all that its header commits to. */
  async block(proof, served) {
    const [{ checkpoint, path: path2 }, shown] = [BlockProof(proof, "proof"), ShownBlock(served, "block")];
    const journal = await Journal.open(await this.checkpoint(checkpoint), this.ledgerId);
    const block = await provedContents(await journal.header({ header: shown.header, path: path2 }), shown);
    for (const { leaf, signers } of block.revisions) {
      await checkDemands(this.demands, tableName(leaf.table), {
        op: leaf.op,
        seq: block.header.seq,
        signers
      });
    }
    return { checkpoint: journal.checkpoint, block };
  }
  async #open(proof, name, moment) {
    const { checkpoint, seal, table, document } = DocumentProof(proof, "proof");
    const journal = await Journal.open(await this.checkpoint(checkpoint), this.ledgerId, seal);
    return {
      journal,
      table: await provedTable(journal, table, text(name, "table"), moment),
      entry: document
    };
  }
  async #proven({ checkpoint }, table, revisions = []) {
    if (!table)
      return { checkpoint, table, tableState: "absent", revision: null, older: [], declaration: null };
    for (const each of revisions) {
      await checkApproved(table.approvals, each);
      await checkDemands(this.demands, tableName(table.id), each);
    }
    const [revision = null, ...older] = revisions;
    return {
      checkpoint,
      table: table.id,
      tableState: table.state,
      revision,
      older,
      declaration: table.declaration ?? null,
      entrySeq: table.entrySeq
    };
  }
};

// src/verify/index-range.ts
var [TAG, ENTRY, BUCKET, INNER, ROOT] = ["05", "06", "07", "08", "09"];
var RangeVerifier = class {
  constructor(index, request) {
    this.index = index;
    this.#request = RangeRequest(request, "request");
    ensure(request.limit !== 0, "malformed", "request.limit must be at least 1");
    ensure(
      request.rows || !request.ranges.length || index.signedSinceSeq === void 0,
      "unapproved",
      "totals show no signatures of authors: prove the rows"
    );
    const tops = this.#request.ranges.map((range2) => ({ path: "", range: range2, total: { count: 0, units: 0n } }));
    this.#awaited = tops.reverse();
  }
  index;
  /** One for each range that is proved to its end. */
  totals = [];
  #request;
  /** The next one is last. */
  #awaited;
  /** Yields each row once it is proved that none is missing before it. */
  async *rows(nodes) {
    if (this.index.root === await hashOf(ROOT))
      this.totals.push(...this.#awaited.splice(0).map((each) => each.total));
    let left = this.#request.limit ?? Infinity;
    for await (const node of nodes) {
      const awaited = this.#awaited.pop();
      ensure(awaited, "invalid-proof", "the proof has more nodes than its ranges need");
      let rows = [];
      if ("prefix" in object(node, "node")) await this.#inner(Inner(node, "node"), awaited);
      else rows = await this.#bucket(Bucket(node, "node"), awaited);
      if (this.#awaited.at(-1)?.total !== awaited.total) this.totals.push(awaited.total);
      left -= rows.length;
      if (left <= 0) this.#awaited = [];
      yield* this.#request.descending ? rows.reverse() : rows;
    }
    ensure(!this.#awaited.length, "incomplete", "the proof ends before its range does");
  }
  async #inner({ prefix, digits, counts, sums, hashes }, awaited) {
    ensure(
      [counts, sums, hashes].every((each) => each.length === digits.length) && !counts.includes(0),
      "malformed",
      "an inner node needs a count, a sum and a hash for each digit"
    );
    const whole = { count: 0, units: 0n };
    const children = hashes.map((hash2, at) => {
      const part = { count: counts[at] ?? 0, units: sums[at] ?? 0n };
      add(whole, part);
      return { part, path: prefix + digits[at], summary: summaryOf(part, toHex(hash2)) };
    });
    const parts = children.map((each, at) => `0${digits[at]}${each.summary}`);
    await this.#match(
      awaited,
      whole,
      await hashOf(INNER, integerHex(prefix.length, 2), toHex(utf8(prefix)), ...parts)
    );
    ensure(
      prefix.startsWith(awaited.path) && whole.count > BUCKET_ENTRIES_MAX && Number.isSafeInteger(whole.count),
      "invalid-proof",
      "an inner node does not fit its place in the tree"
    );
    const { range: range2, total } = awaited;
    for (const { part, path: path2, summary } of this.#request.descending ? children : children.reverse()) {
      const isOpened = cutting(range2, path2).length > 0 || this.#request.rows && contains(range2, path2);
      if (isOpened) this.#awaited.push({ path: path2, summary, range: range2, total });
      else if (contains(range2, path2)) add(total, part);
    }
  }
  async #bucket({ amounts, hashes, shown }, awaited) {
    const count2 = amounts.length;
    ensure(
      count2 > 0 && hashes.length + shown.length === count2 && shown.every(({ at }, place) => at < (shown[place + 1]?.at ?? count2)),
      "malformed",
      "a bucket must have each of its entries once, in order"
    );
    const entries = await Promise.all(shown.map((each) => this.#entry(each, amounts[each.at])));
    const all = hashes.map(toHex);
    for (const { at, hash: hash2 } of entries) all.splice(at, 0, hash2);
    const items = amounts.map((amount, at) => integerHex(amount, 32) + all[at]);
    await this.#match(awaited, { count: count2, units: sumOf(amounts) }, await hashOf(BUCKET, ...items));
    const [first, end] = placesInRange(entries, count2, awaited, this.#request.rows === true);
    add(awaited.total, { count: end - first, units: sumOf(amounts.slice(first, end)) });
    return Promise.all(
      entries.flatMap(
        ({ at, treeKey, document }) => document ? this.#row(document, treeKey, amounts[at] ?? 0n) : []
      )
    );
  }
  async #entry(shown, stated) {
    const { at } = shown;
    if ("key" in shown) return { at, treeKey: shown.key, hash: await hashOf(ENTRY, shown.tag, shown.key) };
    const { treeKey, amount } = entryOf(this.index, text(shown.leaf.key, "leaf.key"), shown.data);
    ensure(amount === stated, "mismatch", "a row has another amount than its entry in the index");
    const tag = await hashOf(
      TAG,
      shown.salt,
      toHex(await leafHash(shown.leaf)),
      integerHex(this.index.createdSeq, 8)
    );
    return { at, treeKey, hash: await hashOf(ENTRY, tag, treeKey), document: shown };
  }
  async #row({ leaf, place, salt, data }, treeKey, amount) {
    const proved = await this.index.admit(leaf, place);
    await checkContent(proved, salt, data);
    return { key: proved.key, data, treeKey, amount };
  }
  async #match({ summary }, total, hash2) {
    const found = summaryOf(total, hash2);
    ensure(
      summary ? found === summary : await hashOf(ROOT, found) === this.index.root,
      "invalid-proof",
      "a node does not match the hash, count and sum that the index's root commits to"
    );
  }
};
function placesInRange(entries, count2, { path: path2, range: range2 }, withRows) {
  ensure(
    entries.every(
      ({ treeKey }, place) => treeKey.startsWith(path2) && (entries[place - 1]?.treeKey ?? "") < treeKey
    ),
    "invalid-proof",
    "the keys of a bucket do not fit their place in the tree"
  );
  const neighbours = /* @__PURE__ */ new Set();
  const placeOf = (bound) => {
    if (!cutting(range2, path2).includes(bound)) return bound <= path2 ? 0 : count2;
    const place = entries.find((each) => each.treeKey >= bound)?.at ?? count2;
    neighbours.add(place - 1).add(place);
    return place;
  };
  const first = placeOf(range2.low);
  const end = Math.max(first, range2.high ? placeOf(range2.high) : count2);
  for (let at = 0; at < count2; at++) {
    const entry = entries.find((each) => each.at === at);
    const needed = withRows && first <= at && at < end ? "document" : neighbours.has(at) ? "key" : "hash";
    const given = entry?.document ? "document" : entry ? "key" : "hash";
    ensure(
      given === needed,
      "incomplete",
      `a bucket shows the ${given} of an entry instead of its ${needed}`
    );
  }
  return [first, end];
}
function cutting({ low, high }, path2) {
  return [low, high].filter((bound) => bound.length > path2.length && bound.startsWith(path2));
}
function contains({ low, high }, key) {
  return low <= key && (!high || key < high);
}
function add(total, part) {
  total.count += part.count;
  total.units += part.units;
}
function sumOf(amounts) {
  return amounts.reduce((sum, each) => sum + each, 0n);
}
function summaryOf({ count: count2, units: units2 }, hash2) {
  return integerHex(count2, 8) + integerHex(units2, 32) + hash2;
}
async function hashOf(...parts) {
  const hex3 = parts.join("");
  return toHex(await sha256(fromHex(hex3, hex3.length / 2)));
}

// src/verify/statement.ts
var STATEMENT_LENGTH_MAX = 16384;
var SPACE = /[ \t\r\n]+|--[^\r\n]*|\/\*.*?\*\//s;
var NUMBER2 = /(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?/;
var OTHER = /[\p{L}_][\p{L}\p{N}_$]*|'(?:[^']|'')*'|"(?:[^"]|"")*"|[<>]=?/u;
var TOKEN = new RegExp(`${SPACE.source}|(${NUMBER2.source}|${OTHER.source}|\\/\\*.*|.)`, "gsu");
var NO_NAMES = new Set(
  `ALL AND AS ASC AT BETWEEN BY CASE CAST CROSS CURRENT_DATE CURRENT_TIMESTAMP DESC DISTINCT ELSE END ESCAPE
  EXCEPT EXCLUDE FALSE FROM FULL GROUP HAVING IN INNER INTERSECT IS JOIN LEFT LET LIKE LIMIT MISSING NOT NULL
  NULLS OFFSET ON OR ORDER OUTER PIVOT RIGHT SELECT THEN TRUE UNION UNPIVOT VALUES WHEN WHERE`.split(/\s+/)
);
var OPERATORS = ["=", "<", "<=", ">", ">="];
function parseStatement(text2, parameters = [], types = {}) {
  provable(text2.length <= STATEMENT_LENGTH_MAX, `it has more than ${STATEMENT_LENGTH_MAX} characters`);
  const tokens = [...text2.matchAll(TOKEN)].flatMap(([, token]) => token ?? []);
  const marks = tokens.filter((each) => each === "?").length;
  provable(marks === parameters.length, `it has ${marks} question marks for ${parameters.length} parameters`);
  const constants = parameters.map(
    (value, place) => typeof value === "number" || typeof value === "bigint" ? { value: String(value), type: "decimal" } : { value, type: types[place] ?? types["*"] }
  );
  return new Parser(tokens, constants).statement();
}
var Parser = class {
  constructor(tokens, parameters) {
    this.tokens = tokens;
    this.parameters = parameters;
  }
  tokens;
  parameters;
  #at = 0;
  #unnamed = 0;
  statement() {
    this.#expect("SELECT");
    if (this.#next.toUpperCase() === "VALUE") this.#refuse();
    const columns = this.#take("*") ? [] : this.#list(",", () => this.#column());
    this.#expect("FROM");
    const table = this.#name().name;
    provable(isName(table) && !/^_ql_committed_/i.test(table), `${brief(table)} is not a table`);
    const variable = this.#alias() ?? table;
    for (const each of columns) each.path = within(each.path, table, variable);
    const field = (path2) => within(path2, table, variable);
    const conditions = this.#take("WHERE") ? this.#list("AND", () => this.#conditions(field(this.#path()))).flat() : [];
    const order = this.#take("ORDER", "BY") ? this.#list(",", () => this.#sortKey(columns, field)) : [];
    const limit = this.#take("LIMIT") ? this.#limit() : void 0;
    this.#take(";");
    if (this.#next) this.#refuse();
    const isTotal = columns.some((each) => each.kind !== "field");
    const hasFields = order.length > 0 || columns.some((each) => each.kind === "field");
    provable(!(isTotal && hasFields), "it has totals together with fields or ORDER BY");
    provable(new Set(columns.map((each) => each.name)).size === columns.length, "two columns have one name");
    return { table, columns, isTotal, conditions, order, limit };
  }
  #column() {
    const kind = this.#take("COUNT", "(", "*") ? "count" : this.#take("SUM", "(") ? "sum" : "field";
    const path2 = kind === "count" ? [] : this.#path();
    if (kind !== "field") this.#expect(")");
    const own = kind === "field" ? path2.at(-1)?.name : void 0;
    return { kind, path: path2, name: this.#alias() ?? own ?? `_${++this.#unnamed}` };
  }
  #conditions(path2) {
    const compared2 = (operator) => ({ path: path2, operator, ...this.#constant() });
    if (!this.#take("BETWEEN"))
      return [compared2(OPERATORS.find((each) => this.#take(each)) ?? this.#refuse())];
    const low = compared2(">=");
    this.#expect("AND");
    return [low, compared2("<=")];
  }
  #sortKey(columns, field) {
    const path2 = this.#path();
    const [{ name }] = path2;
    const spelled = (steps) => folded(steps.map((each) => each.name).join("."));
    const [column, other] = columns.filter((each) => folded(each.name) === folded(name));
    const isColumn = column?.name === name && path2.length === 1;
    provable(
      !other && (!column || isColumn || spelled(column.path) === folded(name)),
      `${brief(name)} in ORDER BY may be a column or a field`
    );
    return {
      path: isColumn ? column.path : field(path2),
      descending: !this.#take("ASC") && this.#take("DESC")
    };
  }
  #limit() {
    const { value, type } = this.#constant();
    provable(
      type === "decimal" && /^[1-9]\d{0,14}$/.test(String(value)),
      "LIMIT is not a whole number from 1"
    );
    return Number(value);
  }
  #constant() {
    if (this.#take("?")) return this.parameters.shift() ?? this.#refuse();
    for (const value of [true, false]) if (this.#take(String(value).toUpperCase())) return { value };
    if (this.#take("DATE")) return { value: unquoted(this.#matching(/^'.{10}'$/)), type: "date" };
    if (this.#next.startsWith("'")) return { value: unquoted(this.#matching(/^'./s)) };
    return { value: (this.#take("-") ? "-" : "") + this.#matching(/^\.?\d/), type: "decimal" };
  }
  #path() {
    return [this.#name(), ...this.#take(".") ? this.#list(".", () => this.#step()) : []];
  }
  #alias() {
    return this.#take("AS") || this.#isAtName ? this.#name().name : void 0;
  }
  #name() {
    return this.#isAtName ? this.#step() : this.#refuse();
  }
  /** After a dot, a reserved word is a name too. */
  #step() {
    const token = this.#matching(/^(?:[\p{L}_]|"..)/su);
    return token.startsWith('"') ? { name: unquoted(token), isExact: true } : { name: token, isExact: false };
  }
  get #isAtName() {
    return /^[\p{L}_"]/u.test(this.#next) && !NO_NAMES.has(this.#next.toUpperCase());
  }
  get #next() {
    return this.tokens[this.#at] ?? "";
  }
  #list(separator, read) {
    const found = [read()];
    while (this.#take(separator)) found.push(read());
    return found;
  }
  #matching(form) {
    const token = this.#next;
    if (!form.test(token)) this.#refuse();
    this.#at++;
    return token;
  }
  #take(...words) {
    const areNext = words.every((word, ahead) => this.tokens[this.#at + ahead]?.toUpperCase() === word);
    if (areNext) this.#at += words.length;
    return areNext;
  }
  #expect(word) {
    if (!this.#take(word)) this.#refuse();
  }
  #refuse() {
    const place = this.#next ? `"${brief(this.#next)}"` : "its end";
    throw new NotProvable(
      `at ${place}, it is not a SELECT of fields, COUNT(*) or SUM over one range; \`stele\` proves more kinds`
    );
  }
};
function nameText(name) {
  return /^[A-Za-z_]\w*$/.test(name) && !NO_NAMES.has(name.toUpperCase()) ? name : `"${name.replaceAll('"', '""')}"`;
}
function unquoted(token) {
  const quote = token.charAt(0);
  return token.slice(1, -1).replaceAll(quote + quote, quote);
}
function within(path2, table, variable) {
  const [first, ...rest] = path2;
  if (!first || ![table, variable].map(folded).includes(folded(first.name))) return path2;
  provable(rest.length && isNamed(first, variable), `${brief(first.name)} may be the document or a field`);
  return rest;
}

// src/verify/query-plan.ts
var TableInfo = openStruct({
  declaration: optional(object),
  indexes: optional(
    list(
      openStruct({
        name: text,
        fields: list(text),
        state: text,
        provable: optional(flag),
        sum: optional(text)
      })
    )
  )
});
function planQuery(statement, table, signedSinceSeq2) {
  const { declaration, indexes = [] } = TableInfo(table, "table");
  const document = documentField(declaration);
  const needs = needsOf(statement, document);
  const fitting = indexes.filter((each) => each.provable && fits(needs, layoutOf(each, document)));
  const index = fitting.find((each) => each.state === "ready") ?? fitting[0];
  if (!index) throw missingIndex(statement.table, needs);
  provable(index.state === "ready", `index ${brief(index.name)} has the state ${brief(index.state)}`);
  const plan = planOn(statement, layoutOf(index, document));
  return { index: index.name, request: requestOf(statement, plan, signedSinceSeq2) };
}
function requestOf({ isTotal, limit }, { range: range2, descending }, signedSinceSeq2) {
  return {
    ranges: [range2],
    rows: !isTotal || signedSinceSeq2 !== void 0,
    descending,
    ...limit && !isTotal && { limit },
    ...signedSinceSeq2 && { signed_since_seq: signedSinceSeq2 }
  };
}
function planOn(statement, index) {
  const needs = needsOf(statement, index.document);
  provable(fits(needs, index), `it is not one range of index ${brief(index.name)}, which the proof shows`);
  const { fixed, following, ranges, descending, isSorted } = needs;
  const parts = index.fields.slice(0, ranges.size).flatMap(({ field }) => ranges.get(field) ?? []);
  const low = parts.map((each) => each.low).join("");
  const start = parts.slice(0, fixed.length).map((each) => each.low).join("");
  const last = parts[fixed.length];
  const high = parts.some((each) => each.low >= each.high) ? low : last ? start + last.high : endOf(start);
  return {
    range: { low: low.slice(0, BOUND_DIGITS_MAX), high: high.slice(0, BOUND_DIGITS_MAX) },
    descending,
    sorted: isSorted ? index.fields.filter(({ field }) => following.includes(field)) : []
  };
}
function fits({ fixed, following, sum }, index) {
  const places = index.fields.map((each) => each.field);
  return (!sum || sum === index.sum?.field) && fixed.every((field) => places.slice(0, fixed.length).includes(field)) && following.every((field, at) => places[fixed.length + at] === field);
}
function needsOf({ conditions, order, columns }, document) {
  const names = /* @__PURE__ */ new Map();
  const declared = ({ path: path2 }) => {
    const field = fieldAt(document, path2);
    const name = path2.map((each) => nameText(each.name)).join(".");
    provable(
      field,
      `field ${name} is not declared: declare it with ALTER TABLE, and create a provable index`
    );
    provable(!["OBJECT", "ARRAY"].includes(field.type), `field ${name} is an ${field.type}`);
    names.set(field, name);
    return field;
  };
  const ranges = /* @__PURE__ */ new Map();
  for (const condition of conditions) {
    const field = declared(condition);
    const own = rangeOf(condition, field);
    const both = ranges.get(field) ?? own;
    if (own.low > both.low) both.low = own.low;
    if (own.high < both.high) both.high = own.high;
    ranges.set(field, both);
  }
  const fixed = [...new Set(conditions.filter((each) => each.operator === "=").map(declared))];
  const bounded = [...ranges.keys()].filter((field) => !fixed.includes(field));
  const sorted = order.filter((each) => !fixed.includes(declared(each)));
  const following = sorted.length ? [...new Set(sorted.map(declared))] : bounded;
  const descending = sorted[0]?.descending ?? false;
  provable(
    bounded.every((field) => field === following[0]) && sorted.every((each) => each.descending === descending),
    "its conditions and order are not one range of an index"
  );
  const [sum, otherSum] = new Set(columns.filter((each) => each.kind === "sum").map(declared));
  provable(!otherSum && (!sum || ["INT", "DECIMAL"].includes(sum.type)), "an index sums one INT or DECIMAL");
  return { fixed, following, sum, ranges, names, descending, isSorted: sorted.length > 0 };
}
function rangeOf(condition, field) {
  const value = keyValue(field, comparedAs(condition, field));
  provable(
    value !== void 0,
    `field ${field.name} is compared with a value that is not a valid ${field.type}`
  );
  provable(condition.operator === "=" || typeof value !== "string" || !/^\d/.test(value), timesAsText(field));
  return compared(condition.operator, value);
}
function timesAsText({ name }) {
  return `texts in field ${name} that begin with a digit may be times, which sort otherwise than in an index`;
}
function comparedAs({ value, type }, field) {
  if (typeof value === "object") return void 0;
  const isTime = ["DATE", "TIMESTAMP"].includes(field.type);
  if (isTime && /[tz]/.test(String(value))) return void 0;
  if (field.type === "DECIMAL" && /e[+-]?\d{3}/i.test(String(value))) return void 0;
  if (type === void 0) return value;
  if (type === "date" || type === "timestamp") return isTime ? value : void 0;
  if (type !== "decimal") return void 0;
  if (field.type === "DECIMAL") return value;
  const [exact, nearest] = [digitsOf(value), digitsOf(Number(value))];
  return exact && nearest && encodeKey(exact) === encodeKey(nearest) ? Number(value) : void 0;
}
function missingIndex(table, { fixed, following, sum, names }) {
  const summed = sum && names.get(sum);
  const fields = [...fixed, ...following].map((each) => names.get(each)).join(", ") || summed;
  if (!fields) return new NotProvable(`table ${table} has no provable index`);
  const creation = `CREATE PROVABLE INDEX ON ${nameText(table)} (${fields})${summed ? ` SUM (${summed})` : ""}`;
  return new NotProvable(`it needs an index: ${creation}`, creation);
}

// src/verify/query.ts
async function* verifyQuery(statement, index, request, nodes) {
  const plan = planOn(statement, index);
  const derived = requestOf(statement, plan, index.signedSinceSeq);
  provable(canonical(request) === canonical(derived), "the index has changed since the request: try again");
  const verifier = new RangeVerifier(index, request);
  let left = statement.isTotal ? 0 : statement.limit ?? Infinity;
  for await (const row of verifier.rows(nodes)) {
    if (left-- <= 0) continue;
    checkOrder(plan, row, statement.limit !== void 0);
    checkPaths(statement, row);
    yield projected(statement, index.document, row.data);
  }
  if (statement.isTotal) yield totalRow(statement, index, verifier.totals[0]);
}
function rowField({ columns }, document) {
  if (!columns.length) return document;
  const fields = columns.flatMap(({ kind, name, path: path2 }) => {
    const field = kind !== "count" && fieldAt(document, path2);
    return field ? { ...field, name } : [];
  });
  return { type: "OBJECT", fields };
}
function checkOrder({ sorted }, { data }, isLimited) {
  for (const { field, path: path2 } of sorted) {
    const misplaced = isLimited ? /^\d/ : /^\d{4}(?:T|-\d\d(?:T|-\d\d[T\s]))/;
    provable(field.type !== "STRING" || !misplaced.test(String(valueAt(data, path2))), timesAsText(field));
  }
}
function checkPaths({ columns }, { key, data }) {
  for (const { name, path: path2 } of columns) {
    for (let length = 1; length < path2.length; length++) {
      const outer = valueAt(data, path2.slice(0, length)) ?? null;
      provable(
        outer === null || isObject(outer),
        `document ${JSON.stringify(key)}, column ${name}: the path takes a field of a value that is not an object. Select the whole value`
      );
    }
  }
}
function projected({ columns }, document, data) {
  const whole = inDeclaredForm(document, data);
  if (!columns.length) return whole;
  return Object.fromEntries(
    columns.map(({ name, path: path2 }) => [name, valueAt(whole, path2)]).filter(([, value]) => value !== void 0)
  );
}
function totalRow({ columns }, { sum }, { count: count2, units: units2 } = { count: 0, units: 0n }) {
  const whole = Number.isSafeInteger(Number(units2)) ? Number(units2) : units2;
  const amount = sum?.field.type === "DECIMAL" ? decimalText(units2, sum.field.scale ?? 0) : whole;
  return Object.fromEntries(
    columns.map(({ kind, name }) => [name, kind === "count" ? count2 : count2 ? amount : null])
  );
}

// src/verify/former-keys.ts
var ROTATION_GRACE_S = 300;
async function withFormerKeys(policy, check, blockTimes2) {
  checkPolicy(policy);
  const present = await check(policy).catch(ifCode("unsigned"));
  if (!(present instanceof VerificationError)) return { ...present, policy, keysReplacedAt: null };
  let late;
  for (const keys of [...policy.former].sort((a, b) => seconds(b.replacedAt) - seconds(a.replacedAt))) {
    const former = await withKeys(policy, keys).catch(ifCode("invalid-policy"));
    if (!(former instanceof TrustPolicy)) continue;
    const result = await check(former).catch(ifCode("unsigned"));
    if (result instanceof VerificationError) continue;
    const timesS = [...cosignedAtS(result.checkpoint.note, former), ...blockTimes2(result).map(seconds)];
    if (timesS.every((each) => each <= seconds(keys.replacedAt) + ROTATION_GRACE_S))
      return { ...result, policy: former, keysReplacedAt: keys.replacedAt };
    late ??= new VerificationError(
      "unsigned",
      `the receipt is dated after its keys were replaced, at ${keys.replacedAt}. A client with an outdated policy, or a wrong clock, has this effect, and so has a forgery with former keys: ask for a new receipt, made with this policy`
    );
  }
  throw late ?? present;
}
async function withKeys(policy, former) {
  const log = policy.logs.find((key) => clusterOf(key.name) === clusterOf(former.log.name));
  if (!log) return void 0;
  const replicas = policy.ofReplicas(log.name).witnesses;
  const keys = former.replicas.filter((key) => key.type === COSIGNATURE);
  const witnesses = new Map([...policy.witnesses].filter(([name]) => !replicas.has(name)));
  const groups = new Map(policy.groups);
  const whole = [...groups].find(
    ([, { members }]) => members.length === replicas.size && members.every((each) => replicas.has(each))
  );
  if (whole && !replicas.has(policy.quorum)) {
    for (const key of keys) witnesses.set(`former ${key.name}`, key);
    const required = whole[1].required + Math.max(0, keys.length - replicas.size);
    groups.set(whole[0], { required, members: keys.map((key) => `former ${key.name}`) });
  } else {
    for (const [name, present] of replicas) {
      const key = keys.find((each) => each.name === present.name);
      if (key) witnesses.set(name, key);
    }
  }
  const logs = [await makeKey(log.name, log.type, former.log.publicKey)];
  return new TrustPolicy(logs, witnesses, groups, policy.quorum, policy.outsiders);
}
function cosignedAtS(note, policy) {
  const signatures = splitNote(note).lines.map(parseSignature);
  return [...policy.witnesses.values()].map((key) => {
    const found = signatures.find(({ label }) => label === labelOf(key));
    return found ? Number(toBigInt(found.signature.subarray(0, TIMESTAMP_SIZE_BYTES))) : 0;
  });
}
function ifCode(code) {
  return (error) => {
    if (error instanceof VerificationError && error.code === code) return error;
    throw error;
  };
}
function seconds(time2) {
  return Date.parse(`${time2.slice(0, 19)}Z`) / 1e3;
}

// src/verify/statement-receipt.ts
var PARTS_MAX = 64;
var OTHER_RANGE = "the proof is of another range than the statement reads";
var StatementProof = struct({
  parts: list(
    struct({ table: text, index: text, request: RangeRequest, head: object, nodes: list(object) }),
    PARTS_MAX
  )
});
async function verifyStatement(receipt, verifier) {
  const [part, other] = StatementProof(receipt.proof, "proof").parts;
  ensure(part, "incomplete", "the receipt has no proof");
  const statement = parseStatement(receipt.statement ?? "", receipt.parameters, receipt.types);
  provable(!other && part.request.ranges.length <= 1, "the receipt has several ranges: use `stele verify`");
  expect("table", statement.table, part.table);
  const index = await verifier.index(part.head, part.table, part.index);
  expect("erased documents", index.erased, receipt.erased ?? null);
  const ranges = new RangeVerifier(index, part.request);
  const all = [];
  for await (const row of ranges.rows(part.nodes)) all.push(row);
  const plan = planOn(statement, index);
  const { rows, total } = narrowed({ rows: all, total: ranges.totals[0] }, part.request, statement, plan);
  for (const row of rows) checkOrder(plan, row, !total);
  const proved = statement.isTotal ? [{ rank: "", row: totalRow(statement, index, total) }] : rows.map(({ data }) => ({
    rank: valuesKey(plan.sorted, data),
    row: projected(statement, index.document, data)
  }));
  const claimed = receipt.rows ?? [];
  expect("number of rows", Math.min(proved.length, statement.limit ?? Infinity), claimed.length);
  checkClaims(claimed, proved);
  return index.checkpoint;
}
function narrowed(shown, request, { isTotal, limit }, plan) {
  const [wanted, range2] = [plan.range, request.ranges[0]];
  if (wanted.high && wanted.low >= wanted.high) return { rows: [], total: { count: 0, units: 0n } };
  ensure(range2 && covers(range2, wanted), "mismatch", OTHER_RANGE);
  if (!request.rows) {
    ensure(isTotal && covers(wanted, range2), "mismatch", OTHER_RANGE);
    return shown;
  }
  const rows = shown.rows.filter((each) => contains(wanted, each.treeKey));
  const isReversed = plan.sorted.length > 0 && (request.descending ?? false) !== plan.descending;
  if (!shown.total) {
    ensure(
      !isTotal && !isReversed && rows.length >= (limit ?? Infinity),
      "incomplete",
      "the proof ends before the statement's last row"
    );
    return { rows, total: void 0 };
  }
  const total = { count: rows.length, units: sumOf(rows.map((each) => each.amount)) };
  return { rows: isReversed ? rows.reverse() : rows, total };
}
function covers(outer, inner2) {
  return outer.low <= inner2.low && (!outer.high || inner2.high !== "" && inner2.high <= outer.high);
}
function checkClaims(claimed, proved) {
  const unclaimed = /* @__PURE__ */ new Map();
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
function portable(whole) {
  return JSON.stringify(whole, (_, value) => {
    if (isObject(value))
      return Object.fromEntries(
        Object.keys(value).sort().map((name) => [name, value[name]])
      );
    const isLarge = typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER;
    return isLarge || typeof value === "bigint" ? String(value) : value;
  });
}

// src/verify/timestamp.ts
var TOKEN_SIZE_BYTES_MAX = 64 << 10;
var Timestamp = struct({
  size: count,
  root: hash,
  path: list(text),
  token: base64(TOKEN_SIZE_BYTES_MAX),
  note: optional(text)
});
async function checkStamped(timestamp, checkpoint) {
  const { size, root, path: path2, token, note } = Timestamp(timestamp, "timestamp");
  await verifyGrowth(checkpoint, { origin: checkpoint.origin, size, root }, path2);
  const head = `${checkpoint.origin}
${size}
${toBase64(fromHex(root))}
`;
  ensure(
    note === void 0 || splitNote(note).text === head,
    "invalid-timestamp",
    "the note of the timestamp is of another checkpoint"
  );
  const imprint = decoded("timestamp.token", () => messageImprint(token), "invalid-timestamp");
  const digests = await Promise.all(
    ["SHA-256", "SHA-384", "SHA-512"].map((name) => crypto.subtle.digest(name, utf8(note ?? head)))
  );
  ensure(
    digests.some((each) => equal(new Uint8Array(each), imprint)),
    "invalid-timestamp",
    "the timestamp is not for this checkpoint"
  );
}
function messageImprint(response) {
  const contentInfo = contentAt(contentAt(response, 0, SEQUENCE), 1, SEQUENCE);
  const signedData = contentAt(contentAt(contentInfo, 1, EXPLICIT_0), 0, SEQUENCE);
  const content2 = contentAt(contentAt(signedData, 2, SEQUENCE), 1, EXPLICIT_0);
  const tstInfo = contentAt(contentAt(content2, 0, OCTET_STRING), 0, SEQUENCE);
  return contentAt(contentAt(tstInfo, 2, SEQUENCE), 1, OCTET_STRING);
}

// src/verify/receipt.ts
var RECEIPT_SIZE_BYTES_MAX = 64 << 20;
var ANSWER_RECEIPT_SIZE_BYTES_MAX = 200 << 20;
var values2 = list((value) => value);
var Receipt = struct({
  receipt: oneOf(1),
  kind: oneOf("revision", "current", "absence", "as-of", "history", "block", "statement"),
  ledger: text,
  ledger_id: id,
  table: optional(matching(isName, "the name of a table")),
  key: optional(matching(isDocumentKey, "the key of a document")),
  version: optional(count),
  as_of_seq: optional(count),
  as_of: optional(time),
  block: optional(object),
  statement: optional(text),
  parameters: optional(values2),
  types: optional(object),
  rows: optional(values2),
  erased: optional(count),
  proof: object,
  timestamp: optional(object)
});
var CLAIMS = {
  revision: ["table, key, version"],
  current: ["table, key"],
  absence: ["table, key"],
  "as-of": ["table, key, as_of_seq", "table, key, as_of"],
  history: ["table, key"],
  block: ["block"],
  statement: ["statement, parameters, rows, erased", "statement, parameters, types, rows, erased"]
};
var ENVELOPE = ["receipt", "kind", "ledger", "ledger_id", "proof", "timestamp"];
async function verifyReceipt(file, policy, options = {}) {
  const unknown = Object.keys(options).find((name) => name !== "signers");
  if (unknown !== void 0)
    throw new Unsupported(`cannot enforce the option ${unknown}: the only one is signers`);
  const members = membersOf(file);
  const verify = members.receipt === 3 && members.kind === "cosigned" ? cosignedReport : provedReport;
  return withFormerKeys(policy, (keys) => verify(members, { ...options, policy: keys }), blockTimes);
}
function blockTimes({ receipt: { proof, block }, proven, answer }) {
  if (answer) return [answer.receipt.at, answer.receipt.sealed_at];
  if (block) return [Header(block.header, "header").at];
  const sealed = proven ? proof : proof.parts[0]?.head.root;
  const revisions = proven ? [proven.revision, ...proven.older] : [];
  const times = revisions.flatMap((each) => each?.at ?? []);
  return sealed?.seal ? [Header(object(sealed.seal, "seal").header, "header").at, ...times] : times;
}
async function provedReport(members, trust) {
  const receipt = parseReceipt(members);
  const verifier = await ProofVerifier.create({
    ...trust,
    origin: receipt.ledger,
    ledgerId: receipt.ledger_id
  });
  const found = receipt.kind === "block" ? { ...await verifier.block(receipt.proof, receipt.block), proven: null } : await verifyClaim(receipt, verifier);
  if (receipt.timestamp) await checkStamped(receipt.timestamp, found.checkpoint);
  return { receipt, ...found, provedUntil: provedUntil(receipt) };
}
async function cosignedReport(members, trust) {
  const { ledger: origin, ledger_id: ledgerId } = openStruct({ ledger: text, ledger_id: id })(
    members,
    "receipt"
  );
  const answer = await verifyAnswer(members, await ProofVerifier.create({ ...trust, origin, ledgerId }));
  const { as_of, sealed_at } = answer.receipt;
  return {
    receipt: answer.receipt,
    checkpoint: answer.checkpoint,
    proven: null,
    block: null,
    answer,
    provedUntil: as_of !== void 0 && sealed_at < as_of ? sealed_at : null
  };
}
function membersOf(file) {
  const limit = (max) => ensure(file?.length <= max, "malformed", `a receipt is JSON text of at most ${max} bytes`);
  limit(ANSWER_RECEIPT_SIZE_BYTES_MAX);
  const members = object(
    decoded("receipt", () => parseJson(file)),
    "receipt"
  );
  if (members.kind !== "cosigned") limit(RECEIPT_SIZE_BYTES_MAX);
  return members;
}
function parseReceipt(members) {
  if ("erasure_list" in members && !("receipt" in members)) {
    throw new Unsupported("this is an erasure list, not a receipt: check it with `stele verify`");
  }
  if (members.receipt === 2 && members.kind === "statement") {
    throw new Unsupported(
      "the receipt's statement needs the whole query engine: check it with `stele verify`"
    );
  }
  if (count(members.receipt, "receipt.receipt") > 1)
    throw new NewerFormat(`receipt of format ${members.receipt}`);
  const receipt = Receipt(members, "receipt");
  const claims = CLAIMS[receipt.kind];
  ensure(
    claims.includes(
      Object.keys(receipt).filter((name) => !ENVELOPE.includes(name)).join(", ")
    ),
    "malformed",
    `a receipt of kind ${receipt.kind} names exactly ${claims.join(" or ")}`
  );
  return receipt;
}
async function verifyClaim(receipt, verifier) {
  if (receipt.kind === "statement")
    return { checkpoint: await verifyStatement(receipt, verifier), proven: null, block: null };
  const { kind, proof, table = "", key = "", version, as_of_seq: seq, as_of: at } = receipt;
  const moment = seq !== void 0 ? { seq } : at !== void 0 ? { at } : void 0;
  const proven = await (kind === "history" ? verifier.history(proof, table, key) : verifier.document(proof, { table, key, version, moment }));
  if (kind === "history") {
    const oldest = (proven.older.at(-1) ?? proven.revision)?.version ?? 0;
    ensure(oldest === 0, "incomplete", `the history ends at version ${oldest}, not at 0`);
  } else {
    ensure(
      kind === kindOf({ version, moment }, proven),
      "mismatch",
      `the proof contradicts a receipt of kind ${kind}`
    );
  }
  return { checkpoint: proven.checkpoint, proven, block: null };
}
function kindOf({ version, moment }, { revision }) {
  if (version === void 0) return moment ? "as-of" : revision?.op === "put" ? "current" : "absence";
  ensure(!moment, "malformed", "a receipt names a version or a moment, not both");
  ensure(revision, "mismatch", `the proof shows no version ${version}`);
  return "revision";
}
function provedUntil({ as_of, proof }) {
  if (as_of === void 0) return null;
  const { at } = Header(object(proof.seal, "proof.seal").header, "header");
  return at < as_of ? at : null;
}
function receiptOf(verifier, kind, members) {
  return { receipt: 1, kind, ledger: verifier.origin, ledger_id: verifier.ledgerId, ...members };
}
function documentReceipt(verifier, response, question, proven) {
  const { proof, data } = openStruct({ proof: object, data: optional(object) })(response, "response");
  const { table, key, version, moment } = question;
  return receiptOf(verifier, kindOf(question, proven), {
    table,
    key,
    ...version !== void 0 && { version },
    ...moment && ("seq" in moment ? { as_of_seq: moment.seq } : { as_of: moment.at }),
    proof: data ? withContents(proof, [data]) : proof
  });
}
function historyReceipt(verifier, response, { table, key }) {
  return receiptOf(verifier, "history", { table, key, proof: readHistory(response).proof });
}
function blockReceipt(verifier, response) {
  const { proof, ...block } = openStruct({
    proof: object,
    header: object,
    info: object,
    revisions: list(object)
  })(response, "response");
  return receiptOf(verifier, "block", { block, proof });
}
export {
  ANSWER_RECEIPT_SIZE_BYTES_MAX,
  NewerFormat,
  PASSKEY,
  POINT_SIZE_BYTES,
  ProofVerifier,
  TrustPolicy,
  UnknownForm,
  VerificationError,
  blockReceipt,
  canonical,
  checkQuestion,
  commitmentOf,
  concat,
  declaredTypes,
  documentReceipt,
  exactParameters,
  filesIn,
  foundIn,
  fromBase64,
  fromHex,
  historyReceipt,
  holdWarning,
  isObject,
  isRefusal,
  makeKey,
  parseJson,
  parseStatement,
  planQuery,
  replicaPolicy,
  rowField,
  sha256,
  startsWith,
  tableName,
  toBase64,
  toHex,
  typesAt,
  utf8,
  verifiesEs256,
  verifyAnswer,
  verifyBlock,
  verifyGrowth,
  verifyHistory,
  verifyQuery,
  verifyReceipt,
  withContents
};
