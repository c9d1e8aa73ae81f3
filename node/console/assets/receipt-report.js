// Says what a verified receipt proves. It shows no member that the verifier has not checked.

import { counted, digitsOf, element, inColumns, jsonText, tableOf } from "./elements.js";
import { csvLine } from "./csv.js";
import { filesIn, isObject, tableName, toHex, typesAt } from "./verify.js";

const ROWS_SHOWN_MAX = 100;
const CELLS_SHOWN_MAX = 200_000;
const ROWS_SAVED_AT_ONCE = 5_000;

// Returns the claim in a sentence, and the elements with its details.
export async function reportOf(report) {
  const { receipt, checkpoint, policy, keysReplacedAt } = report;
  const describe = report.proven ? ofDocument : report.block ? ofBlock : report.answer ? ofCosigned : ofStatement;
  const { claim, facts, parts } = await describe(report);
  const signed = {
    "Ledger id": receipt.ledger_id,
    Checkpoint: `${counted(checkpoint.size, "block")}, signed with the log key ${checkpoint.log}`,
    "Checkpoint cosigned by": policy.cosigners() ? `${checkpoint.cosigners.join(", ")}; the policy needs ${policy.describeQuorum()}` : "The policy asks for no cosigner.",
    Keys: keysReplacedAt && `Verified with former keys, replaced at ${timeOf(keysReplacedAt)}.`,
    Timestamp: receipt.timestamp && "Its authority is not checked here: use stele verify.",
  };
  return { claim, parts: [factList({ Ledger: receipt.ledger, ...facts }), ...parts, element("h2", "Signatures"), factList(signed)] };
}

function factList(facts) {
  const given = Object.entries(facts).filter(([, value]) => value !== undefined && value !== null);
  return element("dl", given.flatMap(([name, value]) => [element("dt", name), element("dd", value.nodeType ? value : String(value))]), "members");
}

const timeOf = (at) => `${at.slice(0, 10)} ${at.slice(11, -1)} UTC`;
const blockAt = (seq, at) => (at ? `block ${seq}, ${timeOf(at)}` : `block ${seq}`);
const warningOf = (text) => element("p", `Warning: ${text}`, "problem");
const endWarnings = (end) => (end ? [warningOf(`the receipt ends at ${timeOf(end)}. The ledger may have changed between then and the time asked for.`)] : []);
const contentOf = (data) => element("pre", JSON.stringify(data, null, 2));

// --- documents ----------------------------------------------------------------------------------

function ofDocument({ receipt, checkpoint, proven, provedUntil }) {
  const { kind, table, key, as_of: at, as_of_seq: seq } = receipt;
  const revisions = [proven.revision, ...proven.older].filter(Boolean);
  const none = { active: "There was no such document", dropped: "The table was dropped", absent: "There was no such table" }[proven.tableState];
  const state = proven.revision?.op === "put" ? "This was the document" : proven.revision ? "The document was deleted" : none;
  const claims = { revision: "The ledger holds this version of the document. Later versions may exist.", history: revisions.length && "This was the whole history of the document at the time below." };
  const asOf = at ? timeOf(at) : seq !== undefined ? blockAt(Math.min(seq, checkpoint.size - 1)) : blockAt(checkpoint.size - 1, receipt.proof.seal?.header.at);
  return {
    claim: claims[kind] || `${state} at the time below.`,
    facts: { Table: table, Key: key, "As of": kind === "revision" ? undefined : asOf },
    parts: [...endWarnings(provedUntil), ...revisions.flatMap((each) => revisionParts(`Version ${each.version}`, each, { Written: blockAt(each.seq, each.at) }))],
  };
}

function revisionParts(heading, { op, data, erasedBy, signers }, facts) {
  const lacking = op === "delete" ? "None: this version deletes the document." : erasedBy ? `Erased by block ${erasedBy}.` : "Erased or withheld.";
  const list = factList({ ...facts, "Signed by": signers.join("\n") || undefined, Content: data ? undefined : lacking });
  return [element("h2", heading), list, ...(data ? [contentOf(data)] : [])];
}

// --- blocks and attachments ---------------------------------------------------------------------

async function ofBlock({ block }) {
  const { header, info, revisions } = block;
  const files = (await filesIn(block)).flatMap(({ manifest, version }) => [
    element("h2", "Attached file"),
    factList({ Name: manifest.name, Size: counted(manifest.size_bytes, "byte"), "SHA-256": manifest.sha256, Document: `${manifest.key}, version ${version}` }),
    fileComparison(manifest),
  ]);
  const written = revisions.flatMap(({ leaf, data, signers }) =>
    revisionParts("Revision", { op: leaf.op, data, signers }, { Table: tableName(leaf.table), Key: leaf.key, Version: leaf.version }),
  );
  return {
    claim: `The ledger holds this block, with ${counted(revisions.length, "revision")}.`,
    facts: { Written: blockAt(header.seq, header.at), Kind: header.kind, By: info.by, Erasure: info.erasure && JSON.stringify(info.erasure) },
    parts: [...files, ...written],
  };
}

function fileComparison({ sha256: expected, size_bytes: sizeBytes }) {
  const [chooser, state] = [Object.assign(element("input"), { type: "file" }), element("strong")];
  chooser.addEventListener("change", async () => {
    const [file] = chooser.files;
    state.textContent = "";
    if (!file) return;
    const digest = file.size === sizeBytes ? await crypto.subtle.digest("SHA-256", await file.arrayBuffer()) : [];
    if (file !== chooser.files[0]) return;
    const isSame = toHex(new Uint8Array(digest)) === expected;
    Object.assign(state, isSame ? { className: "fine", textContent: "Your copy is this file." } : { className: "bad", textContent: "Your copy is another file." });
  });
  return element("p", [element("label", ["Compare your copy ", chooser]), " ", state]);
}

// --- answers ------------------------------------------------------------------------------------

const CHECK_STATEMENT = "Check that the statement asks what you want to know.";

function ofStatement({ receipt, checkpoint }) {
  const asOf = blockAt(checkpoint.size - 1, receipt.proof.parts[0].head.root.seal.header.at);
  return { claim: `The answer is proved complete. ${CHECK_STATEMENT}`, facts: answerFacts(receipt, { "As of": asOf }), parts: rowParts(receipt) };
}

function ofCosigned({ answer: { receipt, signers, replicas, tables, caveat }, provedUntil }) {
  const facts = {
    Dialect: receipt.dialect === "partiql" ? undefined : receipt.dialect,
    Mode: receipt.strict ? "strict" : undefined,
    "Time zone": receipt.time_zone,
    "Interval style": receipt.interval_style,
    "Time asked for": receipt.as_of && timeOf(receipt.as_of),
    "As of": blockAt(receipt.read_seq, receipt.at),
    "Tables read": tables ? element("div", tables.length ? tables.map(tableLine) : "none") : "The receipt does not record its tables.",
    "Cosigned by": signers.join(", "),
  };
  return {
    claim: `The answer is cosigned by ${signers.length} of ${counted(replicas, "replica")}. ${caveat ? `Note that ${caveat}. ` : ""}${CHECK_STATEMENT}`,
    facts: answerFacts(receipt, facts),
    parts: [...endWarnings(provedUntil), ...receipt.warnings.map(warningOf), ...rowParts(receipt)],
  };
}

function tableLine({ id, block, from_block: from }) {
  return element("div", [element("code", id), from === undefined ? ` as of block ${block}` : ` from block ${from} to block ${block}`]);
}

function answerFacts({ statement, parameters, types, erased }, others) {
  return {
    Statement: element("code", statement),
    Parameters: parameters.length ? element("code", parameters.map((each) => JSON.stringify(each)).join(", ")) : "none",
    "Types of parameters": types && JSON.stringify(types),
    ...others,
    Erased: `${counted(erased, "erased document")} in the tables read${erased ? ", not included" : ""}`,
  };
}

const POSTGRES_NUMBERS = ["int2", "int4", "int8", "float4", "float8", "numeric"];

// As `inColumns`, for PostgreSQL's rows: arrays of texts. Its columns may have equal names, so places stand for them.
function inPlaces(rows, columnTypes) {
  const types = columnTypes.map(({ type }) => (POSTGRES_NUMBERS.includes(type) ? "number" : undefined));
  const values = rows.map((row) => new Map([row].flat().map((value, at) => [at, [value, types[at]]])));
  return { names: [...new Set([...types.keys(), ...values.flatMap((row) => [...row.keys()])])], values };
}

// The same file as from `stele verify --csv`.
async function csvOf(receipt) {
  const { dialect, rows, columns = [] } = receipt;
  const names = new Set(columns);
  if (dialect !== "postgres") for (const row of rows) for (const name of isObject(row) ? Object.keys(row) : ["_1"]) names.add(name);
  const parts = [csvLine(dialect === "postgres" ? columns : [...names])];
  const cell = (value, types) => (typeof value === "string" || value === null ? value : jsonText(value, types));
  const cells = (row, at) => {
    const types = typesAt(receipt.row_types, at);
    if (!isObject(row)) return [...names].map((name) => (name === "_1" ? cell(row, types) : null));
    return [...names].map((name) => (Object.hasOwn(row, name) ? cell(row[name], types?.[name]) : null));
  };
  for (let start = 0; start < rows.length; start += ROWS_SAVED_AT_ONCE) {
    const lines = rows.slice(start, start + ROWS_SAVED_AT_ONCE).map((row, at) => csvLine(dialect === "postgres" ? row : cells(row, start + at)));
    parts.push(new Blob(lines));
    await new Promise((done) => setTimeout(done));
  }
  return new Blob(parts, { type: "text/csv" });
}

function saveButton(receipt) {
  const button = Object.assign(element("button", "Save all rows as CSV"), { type: "button", id: "save-csv" });
  button.addEventListener("click", async () => {
    button.disabled = true;
    const href = URL.createObjectURL(await csvOf(receipt).finally(() => (button.disabled = false)));
    Object.assign(element("a"), { href, download: "rows.csv" }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  });
  return element("p", button);
}

function rowParts(receipt) {
  const { dialect, rows, columns = [], column_types: columnTypes = [], row_types: rowTypes } = receipt;
  const isPostgres = dialect === "postgres";
  const first = rows.slice(0, ROWS_SHOWN_MAX);
  const { names, values } = isPostgres ? inPlaces(first, columnTypes) : inColumns(first, columns, (at) => typesAt(rowTypes, at));
  const headings = names.map((name) => (isPostgres ? columns[name] : name) || "value");
  const shown = values.slice(0, Math.max(1, Math.floor(CELLS_SHOWN_MAX / names.length)));
  const cell = ([value, type]) => {
    const digits = digitsOf(value, type);
    const content = digits ?? (typeof value === "string" ? value : element("code", jsonText(value, type)));
    // A receipt with a range proof has no types for its amounts.
    return { content, isNumber: digits !== undefined || (!isPostgres && typeof value === "string" && /^-?\d+\.\d+$/.test(value)) };
  };
  const cells = shown.map((row) => names.map((name) => row.has(name) && cell(row.get(name))));
  return [
    element("h2", counted(rows.length, "row")),
    ...(shown.length < rows.length ? [element("p", `All rows are verified. This page shows only the first ${shown.length}.`)] : []),
    saveButton(receipt),
    ...(rows.length ? [element("div", tableOf(headings, cells), "scroll")] : []),
  ];
}
