// Pages that ask the node again on their own, while their tab is visible.

import { NO_CONNECTION, untilVisible } from "./requests.js";

// Loads a document instead of text, because Trusted Types forbid converting text to elements.
export function load(address) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("GET", address);
    request.responseType = "document";
    request.timeout = 10_000;
    request.onload = () => resolve(request.response);
    request.onerror = request.ontimeout = () => reject(new Error(NO_CONNECTION));
    request.send();
  });
}

// Changes only the nodes that differ, so that focus, selection and scrolling stay.
function update(shown, fresh) {
  const children = [...fresh.childNodes];
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
  children.forEach((child, at) => {
    const old = shown.childNodes[at];
    if (!old) shown.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, child);
    else old.replaceWith(child);
  });
}

export function keepFresh() {
  const place = document.querySelector("[data-fresh-s]");
  if (!place) return;
  const state = document.querySelector("#freshness");
  const later = () => setTimeout(refresh, 1000 * Number(place.dataset.freshS));
  const refresh = async () => {
    await untilVisible();
    try {
      const found = (await load(location.href))?.querySelector("[data-fresh-s]");
      if (!found) throw new Error("the node shows another page now: load it again");
      update(place, found);
      state.textContent = "";
    } catch (error) {
      state.textContent = `These figures are old: ${error.message}.`;
    }
    later();
  };
  later();
}

// A search that has found nothing yet goes on at the address that its page names.
export async function continueSearch() {
  const following = document.querySelector("meta[name=continue]");
  if (!following) return;
  await untilVisible();
  location.replace(following.content);
}
