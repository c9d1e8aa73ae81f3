/** The client's errors. The problem's type chooses the class, or else its HTTP status. */

import type { Committed } from "./results.js";

/** A problem document (RFC 9457), as a node sends it. */
export interface Problem {
  readonly type: string;
  readonly status: number;
  readonly detail?: string;
  readonly retryable?: boolean;
  readonly request_id?: string;
  readonly field?: string;
  readonly rule?: string;
  readonly condition?: number;
  readonly current_version?: number;
  readonly read_seq?: number;
  readonly kept_seq?: number;
  readonly may_have_happened?: boolean;
  readonly tx?: string;
  readonly proof?: unknown;
}

/** The base of all errors that the client throws. */
export class SteleError extends Error {
  override name = "SteleError";
  /** The last part of the problem's type, such as "version-mismatch", or a code of the client. */
  readonly code: string;
  /** Undefined for an error that the client has found. */
  readonly problem: Problem | undefined;
  /** Repeating the write with this key never writes twice. */
  idempotencyKey: string | undefined;
  /** Whether the response to an attempt of the same call was lost, or its key was committed earlier. */
  mayHaveHappened = false;
  /** After a write with `verify`: what the server has acknowledged, without proof. */
  declare written?: Pick<Committed, "tx" | "seq" | "at">;

  constructor(
    code: string,
    message: string,
    details: { problem?: Problem | undefined; cause?: unknown } = {},
  ) {
    super(message, details);
    this.code = code;
    this.problem = details.problem;
  }

  /** Whether the same request may succeed later. */
  get retryable(): boolean {
    return this.problem?.retryable === true;
  }
}

/** A malformed name, value or statement, or a size over its limit. */
export class Invalid extends SteleError {
  override name = "Invalid";
}

/** A document violates its declaration. `problem` has `field` and `rule`. */
export class ConstraintViolation extends Invalid {
  override name = "ConstraintViolation";
}

/** A query cannot be proved complete. Nothing points to tampering. */
export class NotProvable extends Invalid {
  override name = "NotProvable";
  /** The statement that creates the index, if one would help. */
  missingIndex: string | undefined;
}

/** A step began after its function had returned. The transaction was committed without it. */
export class TransactionCommitted extends Invalid {
  override name = "TransactionCommitted";
  override mayHaveHappened = true;
  /** It has no `seq` or `at` if the transaction only read. */
  readonly committed: Partial<Committed> & Pick<Committed, "tx" | "revisions">;

  constructor(message: string, committed: Committed) {
    super("transaction-committed", message);
    this.committed = committed;
  }
}

/** The request had no valid token. */
export class Unauthenticated extends SteleError {
  override name = "Unauthenticated";
}

/** The principal lacks a permission. */
export class Forbidden extends SteleError {
  override name = "Forbidden";
}

/** No such ledger, table, document or version. */
export class NotFound extends SteleError {
  override name = "NotFound";
  /** The block as of which it was missing. */
  readSeq: number | undefined = this.problem?.read_seq;
}

/** The document or table was deleted, erased or dropped. */
export class Gone extends NotFound {
  override name = "Gone";
}

/** The request conflicts with the state of the ledger. */
export class Conflict extends SteleError {
  override name = "Conflict";
}

/** `ifVersion` or `ifAbsent` did not hold. */
export class VersionMismatch extends Conflict {
  override name = "VersionMismatch";
}

/** A condition of a transaction did not hold, or its reads have changed. */
export class ConditionFailed extends Conflict {
  override name = "ConditionFailed";
}

/** The function of `transact` changed the transaction's reads with a write outside it. That write stays. */
export class OwnWriteConflict extends Conflict {
  override name = "OwnWriteConflict";
  override mayHaveHappened = true;
}

/** No node served the request in time. The write or transaction was not committed. */
export class Unavailable extends SteleError {
  override name = "Unavailable";

  override get retryable(): boolean {
    return true;
  }
}

/**
 * The write may have been committed.
 *
 * Repeat it only if the error has an `idempotencyKey`, and with that key. Otherwise ask `Ledger.outcome(tx)`.
 */
export class OutcomeUnknown extends SteleError {
  override name = "OutcomeUnknown";
  override mayHaveHappened = true;
  tx: string | undefined = this.problem?.tx;

  override get retryable(): boolean {
    return this.idempotencyKey !== undefined && super.retryable;
  }
}

/** The server reported an internal error, or sent a malformed response. */
export class ServerFailed extends SteleError {
  override name = "ServerFailed";
}

/** The response does not follow from a trusted checkpoint. */
export class VerificationFailed extends SteleError {
  override name = "VerificationFailed";
  /** For "rollback" and "split-view": the signed checkpoints to keep as evidence. */
  notes: readonly string[] = [];
}

/** A write with `verify` was committed, but could not be checked. `cause` is the reason. */
export class WriteUnverified extends SteleError {
  override name = "WriteUnverified";
}

const PROBLEM_PREFIX = "urn:stele:problem:";

const CLASSES = new Map<string | number, typeof SteleError>([
  ["constraint-violation", ConstraintViolation],
  ["condition-failed", ConditionFailed],
  ["idempotency-key-reused", Conflict],
  ["read-too-old", ConditionFailed],
  ["session-unknown", Unavailable],
  ["session-expired", Unavailable],
  ["outcome-unknown", OutcomeUnknown],
  ["route-unknown", ServerFailed],
  [401, Unauthenticated],
  [403, Forbidden],
  [404, NotFound],
  [409, Conflict],
  [410, Gone],
  [412, VersionMismatch],
  [429, Unavailable],
  [502, Unavailable],
  [503, Unavailable],
  [504, Unavailable],
]);

/** The error for a response's body. A proxy's own page gets a code such as "http-502". */
export function errorOf(body: unknown, status = 500): SteleError {
  const problem = body as Problem | null;
  if (typeof problem?.type !== "string" || !problem.type.startsWith(PROBLEM_PREFIX)) {
    // A proxy's 404 does not mean that a document is absent.
    const kind = [404, 409, 410, 412].includes(status) ? ServerFailed : classOf(status);
    return new kind(`http-${status}`, `the response has HTTP status ${status} and no problem document`);
  }
  const code = problem.type.slice(PROBLEM_PREFIX.length);
  const isUnknown = code === "route-unknown" || code === "unknown-parameter";
  const advice = isUnknown ? "; the node may be too old for this client: upgrade all nodes first" : "";
  const kind = CLASSES.get(code) ?? classOf(problem.status);
  return new kind(code, (problem.detail || code) + advice, { problem });
}

function classOf(status: number): typeof SteleError {
  return CLASSES.get(status) ?? (status >= 400 && status < 500 ? Invalid : ServerFailed);
}

export function invalid(message: string): Invalid {
  return new Invalid("invalid-argument", message);
}

export function malformed(message: string, cause?: unknown): ServerFailed {
  return new ServerFailed("malformed-response", message, { cause });
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof SteleError && codes.includes(error.code);
}
