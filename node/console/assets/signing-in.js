// Spares the reader a needless sign-in, and keeps a statement across a necessary one.

import { untilVisible } from "./requests.js";

// A link from another site is sent without the cookie, even if the reader has signed in.
export async function skipSignIn() {
  const form = document.querySelector(".sign-in");
  if (!form || form.querySelector("[role=alert]")) return;
  const following = form.elements.next.value;
  await untilVisible();
  const answer = await fetch(following, { redirect: "manual" });
  if (answer.ok) location.replace(following);
}

// A statement that is sent after the session has ended leads to the sign-in page, and then to an empty editor.
export function keepDraft() {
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
