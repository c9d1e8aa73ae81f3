/** Verifies responses of the API with `proof=true`. They have the documents beside the proof. */

import type { JsonObject } from "../format/json.js";
import type { ProvenRevision } from "./entry.js";
import { ensure, expect } from "./errors.js";
import type { ProofVerifier, Proven, ProvenBlock, Question } from "./proof.js";
import { count, list, object, openStruct, optional, text } from "./shape.js";

/** A document, or the slug of the problem that the API answers with. */
export type Found = "document" | "erased" | "gone" | "table-dropped" | "not-found" | "table-unknown";

export const metadata = { version: count, seq: count, tx: text, at: text, signers: optional(list(text)) };

const DocumentResponse = openStruct({ ...metadata, key: text, data: object, proof: object });
const Revisions = openStruct({ revision: optional(object), older: optional(list(object)) });

/** Verifies a response with a document. `read_seq` and unknown members are not verified. */
export async function verifyDocument(
  response: unknown,
  verifier: ProofVerifier,
  question: Question,
): Promise<Proven & { revision: ProvenRevision & { data: JsonObject } }> {
  const { key, data, proof, ...stated } = DocumentResponse(response, "response");
  const proven = await verifier.document(withContents(proof, [data]), question);
  ensure(proven.revision?.data, "mismatch", "the proof shows no document");
  expect("key of the response", question.key, key);
  checkMetadata(stated, proven.revision);
  return { ...proven, revision: { ...proven.revision, data: proven.revision.data } };
}

/** Verifies the `proof` in a response with status 404 or 410. `foundIn` tells why there is no document. */
export async function verifyAbsence(
  proof: unknown,
  verifier: ProofVerifier,
  question: Question,
): Promise<Proven> {
  const proven = await verifier.document(proof, question);
  ensure(foundIn(proven) !== "document", "mismatch", "the proof of an absence shows a document");
  return proven;
}

/** Verifies a response with a block. Compare its `seq` or `tx` with the one requested. */
export async function verifyBlock(response: unknown, verifier: ProofVerifier): Promise<ProvenBlock> {
  const { proof, header, info, revisions } = object(response, "response");
  return verifier.block(proof, { header, info, revisions });
}

/** The correct response for a proof. Throws if the content is withheld. */
export function foundIn({ revision, tableState }: Pick<Proven, "revision" | "tableState">): Found {
  if (!revision)
    return ({ active: "not-found", dropped: "table-dropped", absent: "table-unknown" } as const)[tableState];
  if (revision.op === "delete") return "gone";
  checkNotWithheld(revision);
  return revision.opened ? "document" : "erased";
}

export function checkNotWithheld({ op, opened, erasedBy, version }: ProvenRevision): void {
  ensure(
    op === "delete" || opened || erasedBy !== null,
    "incomplete",
    `the content of version ${version} is withheld`,
  );
}

export function checkMetadata(
  stated: Pick<ReturnType<typeof DocumentResponse>, keyof typeof metadata>,
  revision: ProvenRevision,
): void {
  for (const name of ["version", "seq", "tx", "at"] as const)
    expect<string | number | null>(name, revision[name], stated[name]);
  expect("signers", JSON.stringify(revision.signers), JSON.stringify(stated.signers ?? []));
}

/** The revisions in a proof, newest first. */
export function shownRevisions(proof: JsonObject): JsonObject[] {
  const { revision, older = [] } = Revisions(proof.document, "proof.document");
  return revision ? [revision, ...older] : older;
}

/** A copy of a proof with the content of each revision, newest first, as receipts have it. */
export function withContents(proof: JsonObject, contents: readonly (JsonObject | undefined)[]): JsonObject {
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
