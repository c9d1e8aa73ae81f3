/** Verifies pages of a document's history, with who wrote each revision and why. */

import type { JsonObject } from "../format/json.js";
import type { ProvenRevision } from "./entry.js";
import { ensure, expect } from "./errors.js";
import { checkInclusion } from "./merkle.js";
import type { ProofVerifier, Proven } from "./proof.js";
import { HISTORY_REVISIONS_MAX, path } from "./proof-shape.js";
import { commitmentOf, Header, leafHash, provedInformation, tableName } from "./records.js";
import { checkMetadata, checkNotWithheld, metadata, shownRevisions, withContents } from "./responses.js";
import { count, hash, list, object, openStruct, optional, struct, text } from "./shape.js";

export const CONTEXTS_TABLE = "_stele_contexts";

/** Each is null unless it is proved. A server can withhold both. */
export interface Author {
  principal: string | null;
  context: JsonObject | null;
}

export interface HistoryPage extends Pick<Proven, "checkpoint" | "table" | "declaration" | "entrySeq"> {
  /** Newest first, without gaps. The history is complete once version 0 is reached. */
  revisions: (ProvenRevision & Author)[];
}

export interface HistoryQuestion {
  table: string;
  key: string;
  /** The page that this one must continue. */
  previous?: HistoryPage | undefined;
  /** Without `previous`: the page begins just before this version, instead of with the newest one. */
  before?: number | undefined;
}

const ContextProof = struct({ table: text, salt: hash, index: count, leaf_path: path });
const Listed = openStruct({
  ...metadata,
  op: text,
  data: optional(object),
  erased: optional(count),
  principal: optional(text),
  context: optional(object),
  author_proof: optional(openStruct({ info: optional(object), context: optional(ContextProof) })),
});
const HistoryResponse = openStruct({ proof: object, revisions: list(Listed, HISTORY_REVISIONS_MAX) });
const Placed = openStruct({ place: openStruct({ header: Header }) });

/** The listed revisions of a response, and its proof with their contents. */
export function readHistory(response: unknown) {
  const { proof, revisions } = HistoryResponse(response, "response");
  return {
    listed: revisions,
    proof: withContents(
      proof,
      revisions.map((each) => each.data),
    ),
  };
}

export async function verifyHistory(
  response: unknown,
  verifier: ProofVerifier,
  question: HistoryQuestion,
): Promise<HistoryPage> {
  const { listed, proof } = readHistory(response);
  const later = laterRevision(question);
  const { checkpoint, table, revision, older, ...declared } = await verifier.history(
    proof,
    question.table,
    question.key,
    later,
  );
  ensure(
    revision || !later?.version,
    "incomplete",
    `the history ends at version ${later?.version}, not at 0`,
  );
  const [proven, shown] = [[revision, ...older], shownRevisions(proof)];
  const revisions: HistoryPage["revisions"] = [];
  for (const [index, stated] of listed.entries()) {
    const each = proven[index];
    ensure(each, "incomplete", `version ${stated.version} lacks its proof`);
    checkNotWithheld(each);
    checkMetadata(stated, each);
    expect("op", each.op, stated.op);
    expect("erasure block", each.erasedBy, stated.erased ?? null);
    revisions.push({
      ...each,
      ...(await provedAuthor(Placed(shown[index], "revision").place.header, stated)),
    });
  }
  const { declaration, entrySeq } = question.previous ?? declared;
  return { checkpoint, table, declaration, entrySeq, revisions };
}

function laterRevision({ previous, before }: HistoryQuestion) {
  if (!previous) return before === undefined ? undefined : { version: count(before, "before") };
  const last = previous.revisions.at(-1);
  ensure(last && previous.table, "broken-chain", "an empty history has no further page");
  return { version: last.version, prevSeq: last.prevSeq, tableId: previous.table };
}

async function provedAuthor(header: Header, stated: ReturnType<typeof Listed>): Promise<Author> {
  const { author_proof: proof, context = null } = stated;
  const principal = proof?.info ? (await provedInformation(header, proof.info)).by : null;
  if (principal !== null) expect(`principal of block ${header.seq}`, principal, stated.principal ?? null);
  if (context) {
    const what = `the context of block ${header.seq}`;
    ensure(
      proof?.context && tableName(proof.context.table) === CONTEXTS_TABLE,
      "malformed",
      `${what} lacks its proof`,
    );
    const { table, salt, index, leaf_path } = proof.context;
    const commitment = await commitmentOf(salt, context);
    const leaf = await leafHash({ commitment, key: header.tx, op: "put", prev_seq: null, table, version: 0 });
    await checkInclusion(what, leaf, index, leaf_path, {
      size: header.revision_count,
      root: header.revision_root,
    });
  }
  return { principal, context };
}
