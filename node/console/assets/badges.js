// Keeps badges true: checks each when the page loads, on focus, at intervals and before a download.

import { Checker } from "./checker.js";
import { element, sentence } from "./elements.js";
import { download } from "./receipts.js";
import { ask, untilVisible } from "./requests.js";
import { Changed } from "./shown.js";
import { savedPolicy, seenSize, trustedPolicy } from "./trust.js";
import { NewerFormat, isRefusal } from "./verify.js";

const CHECKS_AT_ONCE = 4;
const INTERVAL_MS = 30_000;
// A slow check, such as that of a cosigned answer, pauses for this many times its duration.
const PAUSE_FACTOR = 10;

const UNCHANGED = ["Since this proof, the ledger has not changed, as the node states.", "muted"];

const LABELS = { checking: "Checking", proved: "Proved", wrong: "Wrong", stale: "Changed", unknown: "Not checked" };

const watched = new Set();
const due = new Set();
let running = 0;
let shared;

// `verify(element, context, told)` throws unless the page shows what is proved, and may return a function that
// makes a receipt. The type of its error decides the badge's state.
export class Badge {
  labels = { ...LABELS };
  // No later proof can make the page true again, or excuse a wrong one.
  isFinal = false;
  #verify;
  #last = Promise.resolve();
  #timer;
  #error;
  // The lines and policy of the last check, if it held, and the ledger's size before it.
  #proved;

  constructor(element, verify) {
    this.element = element;
    this.#verify = verify;
  }

  // Checks after any running check. Resolves to `{ receipt }` or `{ error }`, unless it is routine.
  check(isRoutine = false) {
    return (this.#last = this.#last.then(() => (this.isFinal ? { error: this.#error } : this.#checkNow(isRoutine))));
  }

  // The receipt of a new check.
  async receipt() {
    const { receipt, error } = await this.check();
    if (error instanceof Changed) queue(watched);
    if (error) throw error;
    try {
      return await receipt();
    } catch (failure) {
      if (stateOf(failure) !== "unknown") this.#fail([], failure);
      throw failure;
    }
  }

  async #checkNow(isRoutine) {
    watched.add(this);
    clearTimeout(this.#timer);
    await untilVisible();
    const [lines, startedMs] = [[], performance.now()];
    try {
      const context = await newContext(this);
      const ledger = isRoutine && this.#proved ? await ask(`${context.path}/description`) : undefined;
      // Contents are not read without need, because the read log records each read under the reader's name.
      if (ledger && isStillProved(this.#proved, ledger)) return this.#show("proved", [...this.#proved.lines, UNCHANGED]);
      const receipt = await this.#verify(this.element, context, (text) => lines.push([text, "holds"]));
      this.#proved = { lines, policy: context.policyText, size: ledger?.size ?? this.#proved?.size ?? context.readSeq + 1 };
      this.#show("proved", lines);
      if (this.element.nextElementSibling?.matches(".receipt")) this.element.nextElementSibling.hidden = !receipt;
      return { receipt };
    } catch (error) {
      this.#fail(lines, error);
      return { error };
    } finally {
      this.#timer = setTimeout(() => queue([this]), Math.max(INTERVAL_MS, PAUSE_FACTOR * (performance.now() - startedMs)));
    }
  }

  #fail(lines, error) {
    const state = stateOf(error);
    this.#error = error;
    this.#proved = undefined;
    this.isFinal ||= state !== "unknown";
    // The console comes with the node, so that is the client to upgrade.
    const text = error instanceof NewerFormat ? error.message.replace("the client", "this node") : error.message;
    // After a change, the checks that held are about other content than the page's.
    this.#show(state, state === "stale" ? [[text, "changed"]] : [...lines, [text, "fails"]]);
  }

  // Keeps the summary's element, which may have the focus.
  #show(state, lines) {
    const summary = this.element.querySelector("summary");
    const now = new Date().toISOString();
    const when = `${state === "unknown" ? "Tried" : "Checked"} at ${now.slice(0, 10)} ${now.slice(11, 19)} UTC`;
    this.element.dataset.state = state;
    summary.textContent = this.labels[state];
    summary.dataset.time = now.slice(11, 16);
    while (summary.nextSibling) summary.nextSibling.remove();
    summary.after(element("ul", [...lines, [when, "muted"]].map(([text, kind]) => element("li", sentence(text), kind))));
  }
}

const stateOf = (error) => (isRefusal(error) ? "wrong" : error instanceof Changed ? "stale" : "unknown");

// Whether the ledger has no new block other than a seal, which a proof may cause. Each checkpoint ends with a seal.
function isStillProved(proved, { id, size }) {
  const { ledger: name, ledgerId } = document.querySelector("[data-ledger]").dataset;
  const seen = seenSize(name);
  const expected = seen === proved.size + 1 ? seen : proved.size;
  return id === ledgerId && size === expected && size >= seen && proved.policy === savedPolicy()?.text;
}

// What a check needs. The page was read as of block `readSeq`, and a proof of the present must cover `floorSeq`.
async function newContext(badge) {
  if (!globalThis.crypto?.subtle) throw new Error("browsers check proofs only on pages that come over HTTPS or from localhost");
  const { ledger: name, ledgerId: id, ledgerPath: path } = document.querySelector("[data-ledger]").dataset;
  const readSeq = Number(badge.element.closest("[data-read-seq]").dataset.readSeq);
  const create = async () => {
    const policy = await trustedPolicy();
    return { checker: new Checker({ name, id, path, policy }), cosigners: policy.cosigners(), policyText: savedPolicy().text };
  };
  // The badges of one round share a checker, which verifies each checkpoint once.
  const trusted = await (running ? (shared ??= create()) : create());
  return { ...trusted, badge, path, readSeq, floorSeq: Math.max(readSeq, seenSize(name) - 1) };
}

function queue(badges) {
  for (const badge of badges) if (!badge.isFinal && !badge.element.hidden) due.add(badge);
  while (due.size && running < CHECKS_AT_ONCE) work();
}

async function work() {
  running++;
  for (const badge of due) {
    due.delete(badge);
    await badge.check(true);
  }
  if (--running === 0) shared = undefined;
}

// `checks` has the function for each kind of badge, under the name of a data attribute that the kind has.
export function watchBadges(checks) {
  for (const each of document.querySelectorAll("[data-proof]")) {
    const badge = new Badge(each, checks[Object.keys(checks).find((kind) => kind in each.dataset)]);
    const place = each.nextElementSibling;
    if (place?.matches(".receipt")) {
      place.querySelector("button").addEventListener("click", () => download(() => badge.receipt(), place.querySelector("[role=status]")));
    }
    watched.add(badge);
  }
  const checkAll = () => document.hidden || queue(watched);
  for (const name of ["focus", "online"]) addEventListener(name, checkAll);
  document.addEventListener("visibilitychange", checkAll);
  queue(watched);
}
