/** What the console imports. `npm run console` bundles it as node/console/assets/verify.js. */

export { declaredTypes, exactParameters, typesAt } from "../client/decoding.js";
export { concat, fromBase64, fromHex, sha256, startsWith, toBase64, toHex, utf8 } from "../format/bytes.js";
export { canonical, isObject, parseJson } from "../format/json.js";
export { checkQuestion, replicaPolicy, verifyAnswer } from "./answer.js";
export { filesIn } from "./attachment.js";
export { verifyGrowth } from "./checkpoint.js";
export { holdWarning } from "./disclosure.js";
export { isRefusal, NewerFormat, VerificationError } from "./errors.js";
export { verifyHistory } from "./history.js";
export { makeKey } from "./note.js";
export { TrustPolicy } from "./policy.js";
export { ProofVerifier } from "./proof.js";
export { rowField, verifyQuery } from "./query.js";
export { planQuery } from "./query-plan.js";
export {
  ANSWER_RECEIPT_SIZE_BYTES_MAX,
  blockReceipt,
  documentReceipt,
  historyReceipt,
  verifyReceipt,
} from "./receipt.js";
export { commitmentOf, tableName } from "./records.js";
export { foundIn, verifyBlock, withContents } from "./responses.js";
export { UnknownForm } from "./shape.js";
export { PASSKEY, POINT_SIZE_BYTES } from "./signatures.js";
export { parseStatement } from "./statement.js";
export { verifiesEs256 } from "./webcrypto.js";
