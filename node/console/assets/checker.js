// Runs the verifier on a node's answers about one ledger, and says in words what it has proved.
//
// Each method calls `told` with a message for each check that held.

import { Wrong } from "./shown.js";
import { remember } from "./trust.js";
import {
  ProofVerifier, blockReceipt, checkQuestion, documentReceipt, foundIn, historyReceipt, replicaPolicy, verifyAnswer, verifyBlock,
  verifyHistory, withContents,
} from "./verify.js";

const STATES = { document: "document", erased: "erased", gone: "deleted" };

export class Checker {
  #ledger;
  #policy;
  #accepted = new Map();

  constructor({ policy, ...ledger }) {
    this.#ledger = ledger;
    this.#policy = policy;
  }

  // Verifies a signed checkpoint, and returns the verifier of its log.
  async accept(note, told) {
    if (typeof note !== "string") throw new Wrong("the node sent no proof");
    if (!this.#accepted.has(note)) this.#accepted.set(note, this.#accept(note));
    const { verifier, words } = await this.#accepted.get(note);
    words.forEach(told);
    return verifier;
  }

  async #accept(note) {
    const [{ name, id }, policy] = [this.#ledger, this.#policy];
    const [origin] = note.split("\n");
    const expected = `${policy.logs[0].name.split("/")[0]}/${name}`;
    if (origin !== expected && origin !== `${expected}.${id}`) throw new Wrong(`the checkpoint is of ${origin}, not of ${expected}`);
    const verifier = await ProofVerifier.create({ policy, origin, ledgerId: id });
    const checkpoint = await verifier.checkpoint(note);
    const words = [`The checkpoint of ${checkpoint.size} blocks is signed with the log key ${checkpoint.log} (Ed25519).`];
    if (policy.cosigners()) words.push(`It is cosigned by ${checkpoint.cosigners.join(", ")}; the policy needs ${policy.describeQuorum()}.`);
    return { verifier, words: [...words, await remember(this.#ledger, checkpoint)] };
  }

  // Verifies the newest revision under a key, or number `version`, now or at `moment`. `data` is the content in the answer.
  async document({ proof, data, ...question }, told) {
    const verifier = await this.accept(proof?.checkpoint, told);
    const proven = await verifier.document(data === undefined ? proof : withContents(proof, [data]), question);
    const isDropped = proven.tableState === "dropped" && question.version === undefined;
    const found = proven.revision ? factOf(proven.revision) : { state: isDropped ? "dropped" : "missing" };
    told(placeInWords(proven, question));
    found.signers?.forEach((key) => told(`It is signed by ${key}.`));
    if (found.state === "document") told("Salt and content hash to the commitment in the revision's leaf.");
    if (found.state === "deleted") told("The revision is a deletion.");
    if (found.state === "erased") told(`Block ${found.erasedBy} erased the content.`);
    return { ...proven, found, receipt: () => documentReceipt(verifier, { proof, data }, question, proven) };
  }

  // Verifies consecutive revisions of a key, newest first: from the newest one on, or those before version `before`.
  async history({ table, key, before, ...answer }, told) {
    const verifier = await this.accept(answer.proof?.checkpoint, told);
    const { checkpoint, revisions } = await verifyHistory(answer, verifier, { table, key, before });
    if (!revisions.length) throw new Wrong("the node proves no history of this document");
    if (before === undefined) told(`The state map in block ${checkpoint.size - 1} names version ${revisions[0].version} as the newest.`);
    return { checkpoint, facts: revisions.map(factOf), receipt: () => historyReceipt(verifier, answer, { table, key }) };
  }

  // The quorum that must sign an answer, as the API's parameter `signers`.
  signers() {
    return replicaPolicy(this.#policy, this.#policy.logs[0].name).cosigners();
  }

  // Verifies the receipt of a cosigned answer to this question.
  async answer(receipt, question, told) {
    const answer = await verifyAnswer(receipt, await this.accept(receipt?.proof?.checkpoint, told));
    checkQuestion(answer, question);
    told(`The statement, its parameters and its rows as of block ${answer.receipt.read_seq} are signed by ${answer.signers.join(", ")}.`);
    return answer;
  }

  async block(answer, told) {
    const verifier = await this.accept(answer.proof?.checkpoint, told);
    const { header, revisions } = (await verifyBlock(answer, verifier)).block;
    told(`The header of block ${header.seq} is in the journal: its Merkle path leads to the checkpoint.`);
    new Set(revisions.flatMap((each) => each.signers)).forEach((key) => told(`A revision is signed by ${key}.`));
    told(`Its revisions (${revisions.length}) hash to the root in the header.`);
    const opened = revisions.filter((each) => each.salt).length;
    if (opened) told(`Salts and contents (${opened}) hash to the commitments in the revisions' leaves.`);
    return { receipt: () => blockReceipt(verifier, answer) };
  }
}

// A proved revision as pages describe it: with its state, and without the members that it lacks.
function factOf(revision) {
  const members = Object.entries(revision).filter(([, value]) => value !== null);
  return { ...Object.fromEntries(members), state: STATES[foundIn({ revision })] };
}

function placeInWords({ checkpoint, revision, tableState }, { table, version }) {
  const map = `the state map in block ${checkpoint.size - 1}`;
  if (tableState === "absent") return `There is no table ${table}.`;
  if (version !== undefined) {
    return revision
      ? `Version ${version} stands in block ${revision.seq}: its Merkle path leads to the checkpoint.`
      : `There is no version ${version}: ${map} names neither it nor a later one.`;
  }
  if (revision) return `It is the newest revision: ${map} names version ${revision.version} of block ${revision.seq}.`;
  return tableState === "dropped" ? `Table ${table} is dropped.` : `There never was such a document: ${map} has no row for this key.`;
}
