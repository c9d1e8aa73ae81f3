// Saves receipts of answers that the browser has verified.

import { sentence } from "./elements.js";
import { holdWarning } from "./verify.js";

const KEEP_FILE_MS = 60_000;

// Saves the receipt that `make` returns, and says in the element `status` what the reader must know.
export async function download(make, status) {
  try {
    const receipt = await make();
    save(receipt);
    const warning = holdWarning(receipt);
    status.textContent = warning ? `Warning: ${warning}.` : "";
  } catch (error) {
    status.textContent = `Not downloaded. ${sentence(error.message)}`;
  }
}

function save(receipt) {
  const { table, key, kind, version, block, read_seq: readSeq } = receipt;
  // Indentation would make the rows of an answer much larger.
  const text = JSON.stringify(receipt, null, kind === "cosigned" ? 0 : 1);
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([`${text}\n`], { type: "application/json" }));
  link.download = `${[table, key?.slice(0, 50), kind, version, block?.header.seq, readSeq].filter((each) => each !== undefined).join("-")}.receipt.json`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), KEEP_FILE_MS);
}
