// The form of the page Keys.

import { ask } from "./requests.js";
import { forgetCheckpoints, savePolicy, savedPolicy, statedPolicy, trustedPolicy } from "./trust.js";

export async function showTrust() {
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
