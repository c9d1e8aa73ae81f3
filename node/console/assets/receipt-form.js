// The form of the receipt checker: reads receipt and policy, and shows the verdict.

import { element } from "./elements.js";
import { reportOf } from "./receipt-report.js";
import { ANSWER_RECEIPT_SIZE_BYTES_MAX, TrustPolicy, UnknownForm, VerificationError, verifyReceipt } from "./verify.js";

const OTHER_KEYS = "The receipt lacks signatures that this policy needs, so do not rely on it yet. The keys may have changed, or the policy is of another ledger: ask for an updated policy, which keeps former keys.";
const NO_FORGERY = "This is no sign of forgery.";

// State, heading and advice for the code of an error.
const VERDICTS = {
  unsigned: ["unknown", "Not verified with this policy", OTHER_KEYS],
  "invalid-policy": ["unknown", "The policy cannot be used", "The receipt was not checked."],
  "client-outdated": ["unknown", "Not checked", `The receipt is of a newer kind: ask for a newer copy of this page. ${NO_FORGERY}`],
  unsupported: ["unknown", "Not checked", `This page or browser cannot make the check; the command stele verify can. ${NO_FORGERY}`],
  malformed: ["wrong", "Not a valid receipt", "The file is not a receipt, or it is incomplete or altered. Do not rely on it."],
};
const UNKNOWN_FORM = ["unknown", "Not checked", "The receipt has a form that this page does not know. It may be newer: ask for a newer copy of this page, and do not rely on the receipt until then."];
const REFUSED = ["wrong", "Not verified", "The receipt does not match its signatures and proofs. Do not rely on it."];

const result = document.querySelector("#result");
const [receiptInput, policyInput] = ["receipt", "policy"].map((name) => ({
  name,
  chooser: document.querySelector(`#${name}-file`),
  area: document.querySelector(`#${name}`),
}));
const inputs = [receiptInput, policyInput];

// Counts changes of the form, so that a slow check cannot show its verdict beside other inputs.
let changes = 0;

function clear() {
  delete result.dataset.state;
  result.replaceChildren();
  return ++changes;
}

const isGiven = ({ chooser, area }) => chooser.files.length > 0 || area.value.trim() !== "";

async function read({ name, chooser, area }) {
  const [file] = chooser.files;
  if (file?.size > ANSWER_RECEIPT_SIZE_BYTES_MAX) throw new Error(`The ${name} has more than ${ANSWER_RECEIPT_SIZE_BYTES_MAX >> 20} MiB.`);
  return (file ? await file.text() : area.value).trim();
}

async function judge() {
  try {
    const missing = inputs.find((each) => !isGiven(each));
    if (missing) throw new Error(`Choose or paste the ${missing.name}.`);
    const policy = await TrustPolicy.parse(`${await read(policyInput)}\n`);
    const { claim, parts } = await reportOf(await verifyReceipt(await read(receiptInput), policy));
    return { verdict: ["proved", "Verified", claim], parts };
  } catch (error) {
    if (!(error instanceof VerificationError)) return { verdict: ["unknown", "Not checked", error.message], parts: [] };
    const verdict = error instanceof UnknownForm ? UNKNOWN_FORM : (VERDICTS[error.code] ?? REFUSED);
    return { verdict: [...verdict, `Reason: ${error.message}.`], parts: [] };
  }
}

async function check() {
  const begun = clear();
  result.append(element("p", "Checking…", "muted"));
  const { verdict: [state, heading, ...lines], parts } = await judge();
  if (begun !== changes) return;
  result.dataset.state = state;
  result.replaceChildren(element("div", [element("h2", heading), ...lines.map((line) => element("p", line))], "verdict"), ...parts);
}

function changed() {
  if (inputs.every(isGiven)) check();
  else clear();
}

for (const { chooser, area } of inputs) {
  chooser.addEventListener("change", () => {
    area.value = "";
    changed();
  });
  area.addEventListener("input", () => {
    chooser.value = "";
    changed();
  });
}
document.querySelector("form").addEventListener("submit", (event) => {
  event.preventDefault();
  check();
});
