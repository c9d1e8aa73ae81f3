/** Proved documents, histories and receipts. Results are built from the proof alone. */

import type { JsonObject } from "../format/json.js";
import { holdWarning } from "../verify/disclosure.js";
import {
  documentReceipt,
  foundIn,
  type HistoryPage,
  historyReceipt,
  type Proven,
  type Question,
  verifyAbsence,
  verifyDocument,
  verifyHistory,
} from "../verify/index.js";
import { declaredTypes, resultOf, type Types } from "./decoding.js";
import { checkCount, documentPath } from "./encoding.js";
import { Gone, invalid, NotFound, VerificationFailed } from "./errors.js";
import type { CallOptions, GetOptions, HistoryOptions, ReceiptOptions } from "./options.js";
import type { Prover } from "./prover.js";
import { limitOf, momentOf, PAGE_SIZE_MAX, type Page, viewQuery } from "./reads.js";
import type { Document, Revision } from "./results.js";
import type { Query } from "./transport.js";

type ProvedTable = Pick<Proven, "table" | "declaration" | "entrySeq">;

export async function provedDocument<T>(
  prover: Prover,
  table: string,
  key: string,
  options: GetOptions,
): Promise<Document<T>> {
  const found = await readDocument(prover, table, key, options);
  const { absence, revision, readSeq } = found;
  if (absence || !revision) throw absence;
  const { data, version, seq, at, tx, signers } = revision;
  const then = options.version === undefined ? found : await tableAt(prover, table, key, seq, found, options);
  return resultOf(
    { key, data, version, seq, at, tx, signers, readSeq, verified: true },
    declaredTypes(then.declaration, found.declaration),
  );
}

export async function* provedHistory<T>(
  prover: Prover,
  table: string,
  key: string,
  options: HistoryOptions,
): AsyncGenerator<Revision<T>> {
  let previous: HistoryPage | undefined;
  let then: ProvedTable | undefined;
  let after: string | number | undefined;
  for (let left = limitOf(options); left > 0; left -= previous.revisions.length) {
    const page = await readHistory(
      prover,
      { table, key, previous },
      { limit: Math.min(left, PAGE_SIZE_MAX), after },
      options,
    );
    if (page.absence) throw page.absence;
    for (const each of page.revisions.slice(0, left)) {
      if (each.data) then = await tableAt(prover, table, key, each.seq, then ?? page, options);
      yield revisionOf(each, page, declaredTypes(then?.declaration, page.declaration));
    }
    if (page.isLast) return;
    previous = page;
    after = page.next;
  }
}

export async function receipt(
  prover: Prover,
  table: string,
  key: string,
  options: ReceiptOptions,
  warn: (warning: string) => void,
): Promise<string> {
  if ([options.version !== undefined, momentOf(options), options.history].filter(Boolean).length > 1) {
    throw invalid("version, asOf, asOfSeq and history cannot be combined");
  }
  if (options.history) {
    const page = await readHistory(prover, { table, key }, { limit: PAGE_SIZE_MAX }, options);
    if (page.absence) throw page.absence;
    if (!page.isLast)
      throw invalid(
        `a receipt holds at most ${PAGE_SIZE_MAX} revisions and about 8 MiB: ask for single versions`,
      );
    return receiptText(page.receipt(), warn);
  }
  const found = await readDocument(prover, table, key, options);
  if (found.absence && options.version !== undefined && found.absence.code !== "erased") throw found.absence;
  return receiptText(found.receipt(), warn);
}

export function receiptText(members: JsonObject, warn: (warning: string) => void): string {
  const warning = holdWarning(members);
  if (warning) warn(warning);
  return `${JSON.stringify(members, null, 1)}\n`;
}

export function readDocument(prover: Prover, table: string, key: string, options: GetOptions) {
  const version = options.version === undefined ? undefined : checkCount(options.version, "version");
  const question = { table, key, version, moment: momentOf(options) };
  const request = { path: documentPath(table, key), query: { ...viewQuery(options), version } };
  return prover.read(request, options, async (response, verifier) => {
    const absence = response instanceof NotFound ? response : undefined;
    const body = absence ? { proof: absence.problem?.proof } : (response as { proof: unknown });
    const proven: Proven = absence
      ? await verifyAbsence(body.proof, verifier, question)
      : await verifyDocument(body, verifier, question);
    const readSeq = provedSeq(proven, question);
    if (absence) {
      // A dropped table still shows its versions.
      const found = foundIn(proven);
      confirm(absence, found === "table-dropped" && version !== undefined ? "not-found" : found, readSeq);
    }
    return { ...proven, absence, readSeq, receipt: () => documentReceipt(verifier, body, question, proven) };
  });
}

/** The table at the block of a proved revision, given its state at or after that block. */
export async function tableAt(
  prover: Prover,
  table: string,
  key: string,
  seq: number,
  later: ProvedTable,
  { signal, timeoutMs }: CallOptions,
): Promise<ProvedTable> {
  if ((later.entrySeq ?? 0) <= seq) return later;
  const options = { asOfSeq: seq, consistency: "snapshot", signal, timeoutMs } as const;
  const found = await readDocument(prover, table, key, options);
  if (found.table !== later.table) {
    throw new VerificationFailed("mismatch", `the server shows a revision in block ${seq}, then denies it`);
  }
  return found;
}

function readHistory(
  prover: Prover,
  question: { table: string; key: string; previous?: HistoryPage | undefined },
  query: Query,
  options: CallOptions,
) {
  const request = { path: `${documentPath(question.table, question.key)}/history`, query };
  return prover.read(request, options, async (response, verifier) => {
    const absence = response instanceof NotFound ? response : undefined;
    const body = absence ? { revisions: [], proof: absence.problem?.proof } : response;
    if (absence && question.previous) {
      // Another table may have taken the name since the previous page.
      const now = await verifier.table(absence.problem?.proof, question.table);
      if (now.table === null || now.table === question.previous.table) throw hiddenHistory();
      confirm(absence, "table-dropped", now.checkpoint.size - 1);
      return { checkpoint: now.checkpoint, absence };
    }
    const page = await verifyHistory(body, verifier, question);
    if (absence) {
      confirm(absence, page.table === null ? "table-unknown" : "not-found", page.checkpoint.size - 1);
      return { checkpoint: page.checkpoint, absence };
    }
    const next = (body as Page).next ?? undefined;
    const oldest = page.revisions.at(-1);
    if (!oldest || (oldest.version > 0 && next === undefined)) throw hiddenHistory();
    return {
      ...page,
      absence,
      next,
      isLast: oldest.version === 0,
      receipt: () => historyReceipt(verifier, body, question),
    };
  });
}

function hiddenHistory(): VerificationFailed {
  return new VerificationFailed("incomplete", "the server hides the rest of the history");
}

/** Check that the stated reason for an absence is the proved one. */
function confirm(absence: NotFound, proved: string, readSeq: number): void {
  const isGone = ["erased", "gone", "table-dropped"].includes(proved);
  if (absence.code !== proved || absence instanceof Gone !== isGone) {
    throw new VerificationFailed(
      "mismatch",
      `the server responds with ${absence.code}, but proves ${proved}`,
    );
  }
  absence.readSeq = readSeq;
}

/** The newest block as of which the response is proved. */
function provedSeq(proven: Proven, { version, moment }: Question): number {
  if (version !== undefined || (moment && "at" in moment)) return proven.revision?.seq ?? 0;
  return moment ? moment.seq : proven.checkpoint.size - 1;
}

function revisionOf<T>(
  proven: HistoryPage["revisions"][number],
  page: HistoryPage,
  types: Types,
): Revision<T> {
  const { version, seq, tx, at, op, data, erasedBy: erased, signers, principal, context } = proven;
  const members = Object.entries({ version, seq, tx, at, op, data, erased, signers, principal, context });
  const present = Object.fromEntries(members.filter(([, value]) => value !== null));
  return resultOf({ ...present, readSeq: page.checkpoint.size - 1, verified: true }, types);
}
