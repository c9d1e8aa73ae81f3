// The script of all pages: verifies what they show, refreshes figures, and handles keyboard shortcuts.

import { compareCells } from "./cells.js";
import { Checker } from "./checker.js";
import { compareHistory, showsTime } from "./history.js";
import { checkQuery } from "./query.js";
import { offer } from "./receipts.js";
import { Wrong, jsonOf, laidOut } from "./shown.js";
import { forgetCheckpoints, savePolicy, savedPolicy, statedPolicy, trustedPolicy } from "./trust.js";
import { NewerFormat, isRefusal } from "./verify.js";

const CHECKS_AT_ONCE = 4;

// --- badges -------------------------------------------------------------------------------------

const LABELS = { checking: "Checking", proved: "Proved", wrong: "Wrong", stale: "Changed", unknown: "Not checked" };
const QUERY_LABELS = { ...LABELS, proved: "Proved complete", unknown: "Not proved complete" };

function showBadge(badge, state, lines) {
  badge.dataset.state = state;
  badge.querySelector("summary").textContent = ("query" in badge.dataset ? QUERY_LABELS : LABELS)[state];
  const list = document.createElement("ul");
  for (const { text, holds } of lines) {
    const line = document.createElement("li");
    line.textContent = text[0].toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");
    line.className = holds ? "holds" : "fails";
    list.append(line);
  }
  badge.querySelector("summary").after(list);
  while (list.nextSibling) list.nextSibling.remove();
}

// Runs one check. Its messages are listed, and the type of its error decides the colour.
async function check(badge, verify) {
  const lines = [];
  try {
    await verify((text) => lines.push({ text, holds: true }));
    showBadge(badge, "proved", lines);
  } catch (error) {
    // The console comes with the node, so that is the client to upgrade.
    const text = error instanceof NewerFormat ? error.message.replace("the client", "this node") : error.message;
    lines.push({ text, holds: false });
    showBadge(badge, isRefusal(error) ? "wrong" : error instanceof Stale ? "stale" : "unknown", lines);
  }
}

class Stale extends Error {}

async function send(address, options) {
  const answer = await fetch(address, options);
  if (!answer.ok) throw new Error(whyNone(await answer.json()));
  return answer;
}

const ask = async (address) => (await send(address)).json();

function whyNone(problem) {
  const isOutdated = problem.type.endsWith(":cosigners-unknown");
  return isOutdated
    ? "The policy of this browser asks for keys that no longer sign here: see the page Keys"
    : `There is no proof now: ${problem.detail}`;
}

// Throws unless the page shows what was proved.
function compare(badge, found, data) {
  const { table, key, version, expected } = badge.dataset;
  if (version !== undefined && found.version > Number(version)) {
    throw new Stale(`Version ${found.version} was written since this page was made: load it again.`);
  }
  if (found.state !== expected) throw new Wrong(`${found.state} is proved, and this page shows: ${expected}`);
  if (version !== undefined && found.version !== undefined && found.version !== Number(version)) {
    throw new Wrong(`version ${found.version} is proved, and this page shows version ${version}`);
  }
  checkFacts(badge, { table, key, ...found, data });
  const row = badge.closest(".columns tr");
  if (row && expected === "document") compareCells(row, data);
}

// Throws unless each element with `data-fact` shows this member of what was proved, as in "header.seq".
function checkFacts(badge, proved) {
  const elements = badge.closest("[data-proved]").querySelectorAll("[data-fact]");
  for (const element of [...document.querySelectorAll("h1 [data-fact]"), ...elements]) {
    const value = element.dataset.fact.split(".").reduce((inner, name) => inner?.[name], proved);
    if (shows(element, value)) continue;
    const what = element.dataset.content ? "content" : element.dataset.fact.split(".").at(-1);
    throw new Wrong(`the text on this page is not the ${what} that is proved`);
  }
}

function shows(element, value) {
  const { textContent: text, dateTime } = element;
  const { content } = element.dataset;
  if (content === "none") return value === undefined;
  if (content === "whole") return text === jsonOf(value) || text === laidOut(value);
  if (content === "beginning") return text !== "" && jsonOf(value).startsWith(text);
  if (content === "time-of-key") return text === value.slice(0, 23).replace("T", " ");
  if (dateTime === undefined) return text === String(value);
  return showsTime(element, value);
}

async function checkDocument(badge, { checker, cosigners }, told) {
  const { table, key, proof } = badge.dataset;
  const version = badge.dataset.pinned === undefined ? undefined : Number(badge.dataset.version);
  const query = new URLSearchParams({ cosigners, ...(version === undefined ? {} : { version }) });
  const answer = await ask(`${proof}?${query}`);
  const { found, receipt } = await checker.document({ proof: answer.proof, data: answer.data, table, key, version }, told);
  compare(badge, found, answer.data);
  if (version === undefined || found.state !== "missing") offer(badge, receipt);
}

async function checkHistory(badge, { checker, cosigners }, told) {
  const { table, key, proof, readSeq } = badge.dataset;
  const after = new URLSearchParams(location.search).get("after");
  const answer = await ask(`${proof}?${new URLSearchParams({ cosigners, ...(after === null ? {} : { after }) })}`);
  const { facts } = await checker.history({ ...answer, table, key, before: after === null ? undefined : parseInt(after) }, told);
  const blocks = [...facts.flatMap((each) => [each.seq, each.erasedBy]), ...answer.revisions.map((each) => each.context_erased)];
  if (blocks.some((seq) => seq > Number(readSeq))) throw new Stale("The history has changed since this page was made: load it again.");
  compareHistory(badge.closest("section"), facts, told);
  offer(badge, async () => {
    const whole = await ask(`${proof}?${new URLSearchParams({ cosigners, whole: true })}`);
    const all = await checker.history({ ...whole, table, key, before: undefined }, () => {});
    if (all.facts.at(-1).version > 0) throw new Error("The history is too large for one receipt: download those of single versions.");
    return all.receipt();
  });
}

async function checkBlock(badge, { checker, cosigners }, told) {
  const block = await ask(`${badge.dataset.proof}?${new URLSearchParams({ cosigners })}`);
  const { receipt } = await checker.block(block, told);
  if (block.header.seq !== Number(badge.dataset.block)) throw new Wrong("the node proves another block");
  checkFacts(badge, block);
  offer(badge, receipt);
}

async function checkJournal(badge, { checker, cosigners }, told) {
  const answer = await send(`${badge.dataset.proof}?${new URLSearchParams({ cosigners })}`);
  await checker.accept(await answer.text(), told);
}

async function checkBadges() {
  const badges = [...document.querySelectorAll("[data-proof]")];
  if (!badges.length) return;
  if (!globalThis.crypto?.subtle) {
    const text = "Browsers check proofs only on pages that come over HTTPS or from localhost.";
    badges.forEach((badge) => showBadge(badge, "unknown", [{ text, holds: false }]));
    return;
  }
  const { ledger: name, ledgerId: id, ledgerPath: path } = document.querySelector("[data-ledger]").dataset;
  let context;
  try {
    const policy = await trustedPolicy();
    context = { checker: new Checker({ name, id, path, policy }), cosigners: policy.cosigners(), name, send, check };
  } catch (error) {
    badges.forEach((badge) => showBadge(badge, "unknown", [{ text: error.message, holds: false }]));
    return;
  }
  const work = async () => {
    for (let badge = badges.shift(); badge; badge = badges.shift()) {
      const checks = { journal: checkJournal, block: checkBlock, history: checkHistory, query: checkQuery };
      const verify = checks[Object.keys(checks).find((kind) => kind in badge.dataset)] ?? checkDocument;
      await check(badge, (told) => verify(badge, context, told));
    }
  };
  await Promise.all(Array.from({ length: CHECKS_AT_ONCE }, work));
}

// --- the page of keys ---------------------------------------------------------------------------

async function showTrust() {
  const form = document.querySelector("#policy");
  if (!form) return;
  const text = form.querySelector("textarea");
  const state = form.querySelector("[role=status]");
  const show = (said) => {
    const saved = savedPolicy();
    text.value = saved?.text ?? "";
    const since = saved && saved.since.slice(0, 16).replace("T", " ");
    const origin = saved?.isOwn ? `Your own policy, saved ${since} UTC.` : `What the cluster stated when this browser first checked a proof, ${since} UTC.`;
    state.textContent = said ?? (saved ? origin : "This browser trusts no keys yet.");
  };
  const act = (work, said) => async (event) => {
    event.preventDefault();
    try {
      await work();
      show(said);
    } catch (error) {
      state.textContent = `Not saved: ${error.message}`;
    }
  };
  form.addEventListener("submit", act(() => savePolicy(text.value.trimEnd() + "\n", true), "Saved. Checks use it from now on."));
  form.querySelector("[name=stated]").addEventListener("click", act(async () => {
    await savePolicy(statedPolicy(await ask("/v1/cluster/keys")), false);
    forgetCheckpoints();
  }, "This browser trusts what the cluster states now, and has forgotten the checkpoints it had seen."));
  try {
    await trustedPolicy();
    show();
  } catch (error) {
    state.textContent = error.message;
  }
}

// --- signing in ---------------------------------------------------------------------------------

// A link from another site is sent without the cookie, even if the reader has signed in.
async function skipSignIn() {
  const form = document.querySelector(".sign-in");
  if (!form || form.querySelector("[role=alert]")) return;
  const following = form.elements.next.value;
  const answer = await fetch(following, { redirect: "manual" });
  if (answer.ok) location.replace(following);
}

// --- fresh figures ------------------------------------------------------------------------------

// Loads a document instead of text, because Trusted Types forbid converting text to elements.
function load(address) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("GET", address);
    request.responseType = "document";
    request.timeout = 10_000;
    request.onload = () => resolve(request.response);
    request.onerror = request.ontimeout = () => reject(new Error("the node does not answer"));
    request.send();
  });
}

function keepFresh() {
  const place = document.querySelector("[data-fresh-s]");
  if (!place) return;
  const state = document.querySelector("#freshness");
  setInterval(async () => {
    if (document.hidden) return;
    try {
      const found = (await load(location.href))?.querySelector("[data-fresh-s]");
      if (!found) throw new Error("the node shows another page now: load it again");
      place.replaceChildren(...found.childNodes);
      state.textContent = "";
    } catch (error) {
      state.textContent = `These figures are old: ${error.message}.`;
    }
  }, 1000 * Number(place.dataset.freshS));
}

// --- drafts -------------------------------------------------------------------------------------

// A statement that is sent after the session has ended leads to the sign-in page, and then to an empty editor.
function keepDraft() {
  const [editor, reader] = [document.querySelector("#statement")?.form, document.querySelector("form.reader")];
  reader?.addEventListener("submit", () => sessionStorage.removeItem("draft"));
  if (!editor || !reader) return;
  const owner = `${editor.action} ${reader.querySelector("span").textContent}`;
  const draft = JSON.parse(sessionStorage.getItem("draft"));
  sessionStorage.removeItem("draft");
  if (draft?.owner === owner && !editor.elements.statement.value) {
    for (const [name, value] of draft.fields) editor.elements[name].value = value;
  }
  editor.addEventListener("submit", () => sessionStorage.setItem("draft", JSON.stringify({ owner, fields: [...new FormData(editor)] })));
}

// --- keys ---------------------------------------------------------------------------------------

document.addEventListener("keydown", (event) => {
  if (event.target.matches("textarea") && event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
    if (!event.repeat) event.target.form.requestSubmit();
    return;
  }
  if (event.key === "Escape") document.querySelectorAll(".badge[open]").forEach((badge) => (badge.open = false));
  if (event.target.matches("input, textarea, select") || event.ctrlKey || event.metaKey || event.altKey) return;
  const place = { "/": "[data-filter]", "[": "[rel=prev], [rel=first]", "]": "[rel=next]" }[event.key];
  const found = place && document.querySelector(place);
  if (!found) return;
  event.preventDefault();
  if (event.key === "/") found.focus();
  else found.click();
});

skipSignIn();
keepFresh();
showTrust();
checkBadges();
keepDraft();

// `stele console` serves the pages below a secret path, and does not serve the API.
if (!location.pathname.startsWith("/console")) document.querySelector('header a[href="/docs"]').remove();
