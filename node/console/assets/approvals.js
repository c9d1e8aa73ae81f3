// Approving with a passkey (WebAuthn). docs/reference/formats.md has the formats.
//
// The signed statement is built from what the page shows. If the request differs from it, nothing is signed.

import { load } from "./refresh.js";
import { Wrong } from "./shown.js";
import {
  PASSKEY, POINT_SIZE_BYTES, canonical, commitmentOf, concat, fromBase64, makeKey, sha256, startsWith, toBase64, utf8, verifiesEs256,
} from "./verify.js";

const ES256 = -7;

const base64 = (bytes) => toBase64(new Uint8Array(bytes));

// Explains errors of the browser, which are terse.
function whyNot(error) {
  if (!globalThis.PublicKeyCredential) return "Passkeys need a page that comes over HTTPS, or from localhost.";
  if (error.name === "SecurityError") return `Passkeys need a site with a name, and this one is ${location.hostname}.`;
  if (error.name === "NotAllowedError") return "Nothing was signed: it was cancelled, or there is no passkey for this site.";
  if (error.name === "NotSupportedError") return "This device lacks ES256: use a phone, a security key, or the command stele.";
  return error.message;
}

async function siteHash() {
  return sha256(utf8(location.hostname));
}

// --- a new passkey ------------------------------------------------------------------------------

async function create(name) {
  const made = await navigator.credentials.create({
    publicKey: {
      rp: { name: "Stele" },
      user: { id: crypto.getRandomValues(new Uint8Array(16)), name, displayName: name },
      challenge: crypto.getRandomValues(new Uint8Array(32)),
      pubKeyCredParams: [{ type: "public-key", alg: ES256 }],
      // Discoverable, so that the passkey is found on all of its owner's devices.
      authenticatorSelection: { residentKey: "required", userVerification: "required" },
    },
  });
  const point = new Uint8Array(made.response.getPublicKey()).slice(-POINT_SIZE_BYTES);
  const material = concat(PASSKEY, await siteHash(), point);
  return (await makeKey(name, material[0], material.subarray(1))).text;
}

function offerPasskey() {
  const form = document.querySelector("#passkey");
  form?.addEventListener("submit", async (event) => {
    event.preventDefault();
    const state = form.querySelector("[role=status]");
    try {
      form.elements.key.value = await create(form.elements.name.value);
      state.textContent = "The passkey is ready.";
    } catch (error) {
      state.textContent = whyNot(error);
    }
  });
}

// --- what is signed -----------------------------------------------------------------------------

// The statement of the request that the page shows.
async function shownStatement(place) {
  const { op, tableId, salt, since, nonce } = place.dataset;
  const text = (name) => place.querySelector(`[data-shown=${name}]`).textContent;
  const ledger = document.querySelector("[data-ledger]").dataset.ledgerId;
  if (tableId.split("@")[0] !== text("table")) throw new Wrong("the request is about another table than this page shows");
  const content = place.querySelector("[data-content]");
  if (content?.dataset.content === "beginning") {
    throw new Wrong("the content is too long for this page: read and sign it with the command stele");
  }
  const data = content ? JSON.parse(content.textContent) : undefined;
  const expires = place.querySelector("[data-shown=expires] time").dateTime;
  const common = { expires, ledger, op, statement: "stele.write/v1", table: tableId, ...(nonce && { nonce }) };
  if (op === "rules") return { ...common, rules: data, since: since === "" ? null : Number(since) };
  if (op === "erase") {
    const versions = text("versions").split(", ").map((range) => range.split("–").map(Number)).map(([first, last = first]) => [first, last]);
    return { ...common, key: text("key"), reason: text("reason"), versions };
  }
  // A longer salt could contain a document that the page does not show.
  if (!/^[0-9a-f]{64}$/.test(salt)) throw new Wrong("the salt is not 32 bytes");
  if ((op === "put") !== (data !== undefined)) throw new Wrong("the page does not show the request's content");
  const commitment = await commitmentOf(salt, data);
  return { ...common, commitment, key: text("key"), version: Number(text("version")) };
}

async function approvedStatement(place) {
  const statement = `${canonical(await shownStatement(place))}\n`;
  if (statement !== place.dataset.statement) throw new Wrong("the node asks to sign something else than this page shows");
  return statement;
}

function refusedStatement(place, reason) {
  const ledger = document.querySelector("[data-ledger]").dataset.ledgerId;
  const { request } = place.dataset;
  return `${canonical({ ledger, op: "refuse", reason, request, statement: "stele.write/v1" })}\n`;
}

// --- signing ------------------------------------------------------------------------------------

async function sign(place, statement) {
  const { response } = await navigator.credentials.get({
    publicKey: { challenge: await sha256(utf8(statement)), userVerification: "required" },
  });
  const signed = concat(new Uint8Array(response.authenticatorData), await sha256(new Uint8Array(response.clientDataJSON)));
  const key = await keyOf(place, new Uint8Array(response.signature), signed);
  return {
    key,
    signature: base64(response.signature),
    authenticator_data: base64(response.authenticatorData),
    client_data: base64(response.clientDataJSON),
  };
}

// Finds the approver's key that made a signature, because the browser does not name it.
async function keyOf(place, signature, signed) {
  const ours = concat(PASSKEY, await siteHash());
  for (const { dataset } of place.querySelectorAll("[data-approver]")) {
    const material = fromBase64(dataset.approver.split("+").slice(2).join("+"));
    if (!startsWith(material, ours)) continue;
    if (await verifiesEs256(material.subarray(-POINT_SIZE_BYTES), signature, signed)) return dataset.approver;
  }
  throw new Error("This passkey is not among the approvers.");
}

async function send(what, body) {
  const answer = await fetch(`${location.pathname}/${what}`, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
  });
  if (!answer.ok && !(await hasEnded())) throw new Error((await answer.json()).detail);
  location.reload();
}

// A signature that is refused can end the request, as under a hold. The page must then show the outcome.
const hasEnded = () => presentRequest().then((present) => !present, () => false);

// The request as a new page would show it, or null if that shows something else, such as its outcome.
async function presentRequest() {
  const page = await load(location.pathname).catch(() => null);
  if (!page) throw new Error("Not signed: the request cannot be checked now. Check the connection.");
  return page.querySelector("#approval");
}

// The elements that say what a request does. Signatures of others do not change that.
const effectsOf = (place) => [...place.querySelectorAll(":scope > :not(#signatures, #signatures ~ *)")];
const effectsText = (place) => effectsOf(place).map((each) => each.textContent).join("\n");

function offerApproval() {
  const place = document.querySelector("#approval");
  if (!place) return;
  const [approve, refuse] = [place.querySelector("#approve"), place.querySelector("#refuse")];
  const state = place.querySelector(".approve [role=status]");
  const act = (work) => async (event) => {
    event.preventDefault();
    state.textContent = "";
    try {
      await work();
    } catch (error) {
      state.textContent = error instanceof Wrong ? `Not signed: ${error.message}.` : whyNot(error);
    }
  };
  let shown = effectsText(place);
  approve.addEventListener("submit", act(async () => {
    const statement = await approvedStatement(place);
    // The last signature ends the request, also if a new hold keeps it from being carried out.
    const present = await presentRequest();
    if (!present) return location.reload();
    if (effectsText(present) !== shown) {
      shown = effectsText(present);
      effectsOf(place).forEach((each) => each.remove());
      place.prepend(...effectsOf(present));
      const obstacle = place.querySelector("#obstacle")?.textContent ?? "";
      throw new Error(`Not signed: this page was out of date, and now shows the change. Read it again before you approve. ${obstacle}`);
    }
    await send("signatures", await sign(place, statement));
  }));
  refuse.addEventListener("submit", act(async () => {
    const reason = refuse.elements.reason.value.trim();
    if (!reason) throw new Error("Say why.");
    await send("refusal", { reason, signature: await sign(place, refusedStatement(place, reason)) });
  }));
}

offerPasskey();
offerApproval();
