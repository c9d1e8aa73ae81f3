// Saves receipts of answers that the browser has verified.

import { holdWarning } from "./verify.js";

const KEEP_FILE_MS = 60_000;

// Shows the button after a badge, if there is one. A click saves the receipt that `make` returns.
export function offer(badge, make) {
  const place = badge.nextElementSibling;
  if (!place?.matches(".receipt")) return;
  const state = place.querySelector("[role=status]");
  place.hidden = false;
  place.querySelector("button").addEventListener("click", async () => {
    try {
      const receipt = await make();
      save(receipt);
      const warning = holdWarning(receipt);
      state.textContent = warning ? `Warning: ${warning}.` : "";
    } catch (error) {
      state.textContent = error.message;
    }
  });
}

export function save(receipt) {
  const { table, key, kind, version, block, read_seq: readSeq } = receipt;
  // Indentation would make the rows of an answer much larger.
  const text = JSON.stringify(receipt, null, kind === "cosigned" ? 0 : 1);
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([`${text}\n`], { type: "application/json" }));
  link.download = `${[table, key?.slice(0, 50), kind, version, block?.header.seq, readSeq].filter((each) => each !== undefined).join("-")}.receipt.json`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), KEEP_FILE_MS);
}
