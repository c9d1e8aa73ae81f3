/** What the console imports. `npm run console` bundles it as node/console/assets/verify.js. */

export { concat, fromBase64, fromHex, sha256, startsWith, toBase64, toHex, utf8 } from "../format/bytes.js";
export { canonical, parseJson } from "../format/json.js";
export { verifyGrowth } from "./checkpoint.js";
export { holdWarning } from "./disclosure.js";
export { isRefusal, NewerFormat, VerificationError } from "./errors.js";
export { verifyHistory } from "./history.js";
export { makeKey } from "./note.js";
export { TrustPolicy } from "./policy.js";
export { ProofVerifier } from "./proof.js";
export { verifyQuery } from "./query.js";
export { planQuery } from "./query-plan.js";
export { blockReceipt, documentReceipt, historyReceipt } from "./receipt.js";
export { commitmentOf } from "./records.js";
export { foundIn, verifyBlock, withContents } from "./responses.js";
export { PASSKEY, POINT_SIZE_BYTES } from "./signatures.js";
export { parseStatement } from "./statement.js";
export { verifiesEs256 } from "./webcrypto.js";
