// Compares the elements of a page that have `data-fact` with what is proved.

import { Wrong, jsonOf, laidOut } from "./shown.js";

export function showsTime({ dateTime, textContent }, at) {
  return dateTime === at && textContent === `${at.slice(0, 10)} ${at.slice(11, 23)}`.replace(/Z$/, "");
}

// Throws unless each element shows its member of `proved`, as in "header.seq". `erased` names members to leave out.
export function checkFacts(badge, proved, erased = []) {
  const elements = badge.closest("[data-proved]").querySelectorAll("[data-fact]");
  for (const element of [...document.querySelectorAll("h1 [data-fact]"), ...elements]) {
    if (erased.includes(element.dataset.fact)) continue;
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
  if (value === undefined) return false;
  if (content === "whole") return text === jsonOf(value) || text === laidOut(value);
  if (content === "beginning") return text !== "" && jsonOf(value).startsWith(text);
  if (content === "time-of-key") return text === value.slice(0, 23).replace("T", " ");
  if (dateTime === undefined) return text === String(value);
  return showsTime(element, value);
}
