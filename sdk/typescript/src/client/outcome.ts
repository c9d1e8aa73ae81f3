/** Decides whether a success came from a node, and whether a failed write may have happened. */

import {
  Conflict,
  ConstraintViolation,
  hasCode,
  malformed,
  NotFound,
  OutcomeUnknown,
  ServerFailed,
  SteleError,
  Unavailable,
} from "./errors.js";

/** A browser resends a request whose connection broke, so a refusal may be that of the second copy. */
const FETCH_RESENDS = "XMLHttpRequest" in globalThis || "WorkerGlobalScope" in globalThis;

/** Nodes send both with each response, but a proxy may strip them. */
const NODE_HEADERS = ["X-Stele-Node", "X-Request-Id"];

/** The members that each kind of result has. */
const MEMBERS = {
  begun: ["session", "read_seq"],
  committed: ["tx", "revisions"],
  document: ["key", "data"],
  ledger: ["name", "id"],
  outcome: ["tx", "status"],
  rows: ["rows", "read_seq"],
  table: ["name", "id", "state"],
  written: ["tx", "seq", "version"],
} as const;

/** What a node's success has: a kind of result, or the status 204. */
export type Expected = keyof typeof MEMBERS | "no content";

/** What the error of a request says about its effect. */
export interface Effect {
  /** Whether a lost response leaves the ledger's state unknown. */
  writes?: boolean;
  idempotencyKey?: string | undefined;
  /** The transaction that it commits, and the key with which that began. */
  commits?: { tx: string; idempotencyKey: string | undefined };
}

/** Tells the successes of nodes from those that a proxy has made up. */
export class Successes {
  /** By endpoint, the node's header that its last result had. */
  readonly #headers = new Map<string, string | undefined>();

  /** Throws ServerFailed unless a node has sent the response. */
  check(expected: Expected, endpoint: string, { status, headers }: Response, body: unknown): void {
    if (expected !== "no content") {
      checkResult(expected, body);
      const found = NODE_HEADERS.find((name) => headers.has(name));
      this.#headers.set(endpoint, found);
      return;
    }
    if (status !== 204) throw notFromNode(`has HTTP status ${status} instead of 204`);
    const required = this.#headers.get(endpoint);
    if (required && !headers.has(required)) throw notFromNode(`lacks the header ${required}`);
  }
}

/** Throws ServerFailed unless the body has the shape of a node's result. */
export function checkResult(expected: Expected, body: unknown): void {
  if (expected === "no content") throw notFromNode("has a body");
  const missing = MEMBERS[expected].find((name) => !(name in Object(body)));
  if (missing) throw notFromNode(`lacks the member "${missing}"`);
}

function notFromNode(reason: string): ServerFailed {
  return malformed(`the response ${reason}, so it is not a node's: check the endpoint and its proxy`);
}

/** Whether an attempt was certainly not carried out: it made no connection, or a node refused it. */
export function isRefusal(error: unknown): boolean {
  if (!(error instanceof SteleError)) return false;
  if (error.problem === undefined) return error.code === "unreachable";
  if (error instanceof ServerFailed) return error.problem.status !== 500;
  return !(error instanceof OutcomeUnknown);
}

export function isTemporary(error: unknown): error is SteleError {
  return (error instanceof Unavailable || error instanceof OutcomeUnknown) && !hasEnded(error);
}

export function mayHaveHappened(error: unknown): error is SteleError {
  return error instanceof SteleError && error.mayHaveHappened;
}

function hasEnded(error: unknown): boolean {
  return hasCode(error, "session-unknown", "session-expired");
}

/** After a lost response, only the ledger's own verdict settles a write; an expired token does not. */
function isVerdict(error: unknown): boolean {
  if (hasCode(error, "idempotency-key-expired", "ledger-read-only")) return false;
  return hasEnded(error) || [Conflict, NotFound, ConstraintViolation].some((kind) => error instanceof kind);
}

/** A repeated commit gets the first outcome, as long as its ledger exists. */
function settlesCommit(error: unknown): boolean {
  return isVerdict(error) && !hasCode(error, "ledger-unknown", "ledger-replaced");
}

/** The error of a call, from that of its last attempt. `hadDoubt`: some attempt was not refused. */
export function finalError(cause: unknown, effect: Effect, hadDoubt: boolean): unknown {
  const details = { cause, problem: cause instanceof SteleError ? cause.problem : undefined };
  if (!effect.writes) {
    if (!(cause instanceof OutcomeUnknown)) return cause;
    return new Unavailable("connection-lost", "the node lost the leader's response", details);
  }
  const { commits } = effect;
  const { idempotencyKey } = commits ?? effect;
  const isSettled = commits !== undefined && settlesCommit(cause);
  const isInDoubt = !isSettled && (hadDoubt || (FETCH_RESENDS && isTemporary(cause)));
  let error = cause;
  if (isInDoubt && !isVerdict(cause)) {
    const message = `the write may have happened: ${cause}. ${advice(idempotencyKey, commits?.tx)}`;
    const unknown = new OutcomeUnknown("outcome-unknown", message, details);
    if (commits) unknown.tx = commits.tx;
    error = unknown;
  }
  if (error instanceof SteleError) {
    error.idempotencyKey = idempotencyKey;
    error.mayHaveHappened = isInDoubt || error.problem?.may_have_happened === true;
  }
  return error;
}

function advice(idempotencyKey: string | undefined, tx: string | undefined): string {
  if (idempotencyKey !== undefined) return "Repeat the call only with the error's idempotencyKey";
  if (tx === undefined) return "Check whether it took effect before you repeat it";
  return `Do not repeat the transaction: ledger.outcome("${tx}") tells whether it was committed`;
}
