/** The client of Stele, for Node.js and browsers. "stele-ledger/verify" has the whole verifier. */

export { Client } from "./client/client.js";
export { Decimal, type DecimalLike } from "./client/decimal.js";
export {
  ConditionFailed,
  Conflict,
  ConstraintViolation,
  Forbidden,
  Gone,
  Invalid,
  NotFound,
  NotProvable,
  OutcomeUnknown,
  OwnWriteConflict,
  type Problem,
  ServerFailed,
  SteleError,
  TransactionCommitted,
  Unauthenticated,
  Unavailable,
  VerificationFailed,
  VersionMismatch,
  WriteUnverified,
} from "./client/errors.js";
export type { Ledger } from "./client/ledger.js";
export type { Memory } from "./client/memory.js";
export type * from "./client/options.js";
export type * from "./client/results.js";
export { CommittedEarlier, type Transaction } from "./client/transaction.js";
export {
  NewerFormat,
  type RequiredSigners,
  TrustPolicy,
  Unsupported,
  VerificationError,
  verifyReceipt,
} from "./verify/index.js";
