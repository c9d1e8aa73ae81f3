/** The verifier of proofs and receipts. It trusts no server, does no I/O, and fails with a VerificationError. */

export { FormatError } from "../format/errors.js";
export { canonical, type Json, type JsonObject, parseJson } from "../format/json.js";
export type { AnswerReceipt, CosignedAnswer, TableRead } from "./answer.js";
export type { RequiredSigners } from "./approvals.js";
export { filesIn, type ProvenFile } from "./attachment.js";
export type { Block, BlockRevision } from "./block.js";
export { type Checkpoint, type TreeHead, verifyCheckpoint, verifyGrowth } from "./checkpoint.js";
export type { ProvenRevision } from "./entry.js";
export {
  isRefusal,
  NewerFormat,
  NotProvable,
  Unsupported,
  type VerificationCode,
  VerificationError,
} from "./errors.js";
export { type HistoryPage, type HistoryQuestion, verifyHistory } from "./history.js";
export { type ProvenRow, RangeVerifier, type Total } from "./index-range.js";
export type { Moment } from "./journal.js";
export type { VerifierKey } from "./note.js";
export { TrustPolicy } from "./policy.js";
export {
  ProofVerifier,
  type Proven,
  type ProvenBlock,
  type Question,
  type VerifierOptions,
} from "./proof.js";
export type { ProvenIndex } from "./provable.js";
export { type Row, verifyQuery } from "./query.js";
export { planQuery } from "./query-plan.js";
export type { RangeRequest } from "./range-shape.js";
export {
  blockReceipt,
  documentReceipt,
  historyReceipt,
  type Receipt,
  type ReceiptReport,
  verifyReceipt,
} from "./receipt.js";
export { type Found, foundIn, verifyAbsence, verifyBlock, verifyDocument } from "./responses.js";
export { parseStatement, type Statement } from "./statement.js";
export { followKeys, type Succession } from "./succession.js";
