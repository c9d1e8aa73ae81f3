// The badge of a history: compares the page with proved revisions.
//
// The node's differences are computed again here, by the rules and limits of contents.py and history.py.

import { checkRecent, checkTableStands, isErasedSince } from "./changes.js";
import { showsTime } from "./facts.js";
import { ask } from "./requests.js";
import { Changed, Wrong, jsonOf } from "./shown.js";

const CONTEXTS_TABLE = "_stele_contexts";
const COMPARED_SIZE_BYTES_MAX = 64 << 10;
const CHANGES_MAX = 100;
const CHARACTERS_MAX = 4 << 10;

const encoder = new TextEncoder();

// Returns a function that makes the receipt of the whole history.
export async function checkHistory(badge, context, told) {
  const after = new URLSearchParams(location.search).get("after");
  const { facts, answer } = await provedHistory(badge, context, after === null ? {} : { after }, told);
  const section = badge.closest("section");
  await checkUnchanged(section, facts, answer, context);
  compareHistory(section, facts, told);
  return async () => {
    const whole = await provedHistory(badge, context, { whole: true }, () => {});
    await checkUnchanged(section, whole.facts, whole.answer, context);
    if (whole.facts.at(-1).version > 0) throw new Error("the history is too large for one receipt: download those of single versions");
    return whole.receipt();
  };
}

async function provedHistory(badge, context, query, told) {
  const { table, key, proof } = badge.dataset;
  const answer = await ask(proof, { cosigners: context.cosigners, ...query });
  if (!answer.revisions) await checkTableStands(context, table, context.readSeq);
  const before = query.after === undefined ? undefined : parseInt(query.after);
  const proved = await context.checker.history({ ...answer, table, key, before }, told);
  checkRecent(proved.checkpoint, context.floorSeq);
  return { ...proved, answer };
}

// Throws Changed for a proved write or erasure since the page was made, unless a revision that it left alone is wrong.
async function checkUnchanged(section, facts, answer, context) {
  const isLater = (fact) => fact?.seq > context.readSeq || fact?.erasedBy > context.readSeq;
  const lackContext = facts.filter((_, at) => answer.revisions[at].context_erased > context.readSeq);
  if (!facts.some(isLater)) {
    // The history only states that a context is erased. Not every reader may have the proof of that.
    if (!lackContext.length) return;
    if (!(await isErasedSince(context, { table: CONTEXTS_TABLE, key: lackContext[0].tx, version: 0 }))) return;
  }
  for (const item of section.querySelectorAll(".history > li")) {
    const at = facts.findIndex((fact) => item.querySelector("[data-part=version]")?.textContent === `Version ${fact.version}`);
    const [fact, previous] = [facts[at], facts[at + 1]];
    const isComparable = fact && (previous || fact.version === 0) && !lackContext.includes(fact) && ![fact, previous].some(isLater);
    if (isComparable) compareRevision(item, fact, previous);
  }
  throw new Changed("the history has changed since this page was made: load it again");
}

// Throws unless the section lists these facts, in their order. The last one may only be there for comparison.
export function compareHistory(section, facts, told) {
  const listed = facts.length > 1 && facts.at(-1).version > 0 ? facts.slice(0, -1) : facts;
  const items = section.querySelectorAll(".history > li");
  if (items.length !== listed.length) {
    throw new Wrong(`this page lists ${items.length} revisions, and ${listed.length} are proved`);
  }
  listed.forEach((fact, index) => compareRevision(items[index], fact, facts[index + 1]));
  const [newest, oldest] = [listed[0].version, listed.at(-1).version];
  const following = section.querySelector("[rel=next]");
  if ((following ? parseInt(new URL(following.href).searchParams.get("after")) : 0) !== oldest) {
    throw new Wrong(`this page does not lead to the versions before ${oldest}`);
  }
  told(`Versions ${oldest} to ${newest} follow each other without a gap, and their Merkle paths lead to the checkpoint.`);
  told("Their times, blocks, changes, deletions and erasures are those that this page lists.");
  told("So are the principals and contexts, unless they are marked as not proved. A node can withhold a context.");
}

function compareRevision(item, fact, previous) {
  const part = (name) => item.querySelector(`[data-part=${name}]`);
  const check = (what, holds) => {
    if (!holds) throw new Wrong(`the ${what} on this page is not the one that is proved for version ${fact.version}`);
  };
  check("version", part("version")?.textContent === `Version ${fact.version}`);
  check("block", part("block")?.textContent === `block ${fact.seq}`);
  check("time", showsTime(item.querySelector(".facts time") ?? {}, fact.at));
  check("context", part("context")?.textContent === jsonOf(fact.context));
  check("change", part("change") !== null && jsonOf(shownChange(part("change"))) === jsonOf(changeOf(fact, previous)));
  if (fact.principal === undefined) part("principal").classList.add("unproved");
  else check("principal", part("principal")?.textContent === fact.principal);
}

// The rows of differences, and the sentences.
function shownChange(element) {
  const rows = Array.from(element.querySelectorAll("tbody tr"), (row) =>
    ["th", "del", "ins"].map((cell) => row.querySelector(cell)?.textContent ?? null),
  );
  return [...rows, ...Array.from(element.querySelectorAll("p"), (each) => each.textContent)];
}

function changeOf(fact, previous) {
  if (fact.state === "deleted") return ["Deleted."];
  if (fact.state === "erased") return [`Its content was erased in block ${fact.erasedBy}.`];
  if (fact.version === 0) return ["Created."];
  const isCompared = (data) => data !== undefined && encoder.encode(jsonOf(data)).length <= COMPARED_SIZE_BYTES_MAX;
  if (!isCompared(fact.data) || !isCompared(previous?.data)) return ["New content."];
  const rows = [];
  let left = CHARACTERS_MAX;
  for (const difference of differences("", previous.data, fact.data)) {
    const row = difference.map((text) => (text === undefined ? null : cut(text)));
    left -= row.reduce((length, text) => length + [...(text ?? "")].length, 0);
    if (left < 0 || rows.length === CHANGES_MAX) return [...rows, "And more."];
    // The parser of HTML drops the character NUL, which the name of a member may have.
    rows.push([row[0].replaceAll("\0", ""), row[1], row[2]]);
  }
  return rows.length ? rows : ["The fields are unchanged."];
}

function cut(text) {
  const [characters, lengthMax] = [[...text], Math.floor(CHARACTERS_MAX / 3)];
  return characters.length <= lengthMax ? text : `${characters.slice(0, lengthMax - 1).join("")}…`;
}

// Yields a path with the JSON before and after; undefined for a missing value.
function* differences(place, before, after) {
  const texts = [jsonOf(before), jsonOf(after)];
  if (texts[0] === texts[1]) return;
  const kinds = texts.map((text) => text?.[0]).join("");
  if (kinds === "{{") {
    const member = (object, name) => (Object.hasOwn(object, name) ? object[name] : undefined);
    for (const name of [...new Set([...Object.keys(before), ...Object.keys(after)])].sort(byCodePoints)) {
      yield* differences(place ? `${place}.${name}` : name, member(before, name), member(after, name));
    }
  } else if (kinds === "[[") {
    const shortest = Math.min(before.length, after.length);
    let [head, tail] = [0, 0];
    while (head < shortest && jsonOf(before[head]) === jsonOf(after[head])) head++;
    while (tail < shortest - head && jsonOf(before.at(-1 - tail)) === jsonOf(after.at(-1 - tail))) tail++;
    const [old, now] = [before, after].map((list) => list.slice(head, list.length - tail));
    for (let index = 0; index < Math.max(old.length, now.length); index++) {
      yield* differences(`${place}[${head + index}]`, old[index], now[index]);
    }
  } else {
    yield [place, ...texts];
  }
}

// Python's order of texts. That of JavaScript differs beyond U+FFFF.
function byCodePoints(one, other) {
  let at = 0;
  while (at < one.length && one[at] === other[at]) at++;
  return (one.codePointAt(at) ?? -1) - (other.codePointAt(at) ?? -1);
}
