// Receipts, made from answers that the browser has verified, as in stele/client/receipts.py.

const KEEP_FILE_MS = 60_000;

function receiptOf(kind, ledgerId, members, proof) {
  return { receipt: 1, kind, ledger: proof.checkpoint.split("\n")[0], ledger_id: ledgerId, ...members, proof };
}

// The proof with the content of each revision, newest first. JSON omits those that are undefined.
function withContents(proof, [data, ...earlier]) {
  const { revision, older } = proof.document;
  const filled = { revision: revision && { ...revision, data }, older: older?.map((each, index) => ({ ...each, data: earlier[index] })) };
  return { ...proof, document: { ...proof.document, ...filled } };
}

// `state` is what the proof shows. Without a `version` in the subject, it is of the newest revision.
export function documentReceipt(ledgerId, { proof, data }, subject, state) {
  const exists = state === "document" || state === "erased";
  const kind = subject.version !== undefined ? "revision" : exists ? "current" : "absence";
  return receiptOf(kind, ledgerId, subject, withContents(proof, [data]));
}

export function historyReceipt(ledgerId, { proof, revisions }, subject) {
  return receiptOf("history", ledgerId, subject, withContents(proof, revisions.map((each) => each.data)));
}

export function blockReceipt(ledgerId, { proof, ...block }) {
  return receiptOf("block", ledgerId, { block }, proof);
}

// Shows the button after a badge, if there is one. A click saves the receipt that `make` returns.
export function offer(badge, make) {
  const place = badge.nextElementSibling;
  if (!place?.matches(".receipt")) return;
  const state = place.querySelector("[role=status]");
  place.hidden = false;
  place.querySelector("button").addEventListener("click", async () => {
    try {
      save(await make());
      state.textContent = "";
    } catch (error) {
      state.textContent = error.message;
    }
  });
}

function save(receipt) {
  const { table, key, kind, version, block } = receipt;
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([`${JSON.stringify(receipt, null, 1)}\n`], { type: "application/json" }));
  link.download = `${[table, key?.slice(0, 50), kind, version, block?.header.seq].filter((each) => each !== undefined).join("-")}.receipt.json`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), KEEP_FILE_MS);
}
