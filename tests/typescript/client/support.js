// Ledgers on the node that test_client.py starts, and a proxy in front of it.
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { Client, TrustPolicy } from "stele-ledger";

export const { endpoint, token, policy } = JSON.parse(readFileSync("node.json", "utf8"));
export const trust = await TrustPolicy.parse(policy);
export const connect = (options = {}, endpoints = endpoint) => new Client(endpoints, { token, ...options });

export async function newLedger(options) {
  const client = connect(options);
  const ledger = client.ledger((await client.createLedger(randomUUID(), { deletionProtection: false })).name);
  await ledger.createTable("t", {
    fields: ["d DECIMAL(38, 2)", "at TIMESTAMP", "legs ARRAY<OBJECT<d DECIMAL(9, 1)>>"],
  });
  return ledger;
}

export async function all(items, pick = (each) => each) {
  const found = [];
  for await (const each of items) found.push(pick(each));
  return found;
}

export const problem = (status, code) => ({
  status,
  type: "application/problem+json",
  text: JSON.stringify({ type: `urn:stele:problem:${code}`, status }),
});

/** `handle(forward, request)` returns {status, type, text}, or nothing to break the connection. */
export async function proxy(t, handle = (forward) => forward()) {
  const made = { handle };
  const server = createServer(async (request, response) => {
    const body = Buffer.concat(await all(request));
    const forward = async (url = request.url) => {
      const { method, headers } = request;
      const served = await fetch(endpoint + url, { method, headers, body: body.length ? body : null });
      return { status: served.status, type: served.headers.get("Content-Type"), text: await served.text() };
    };
    const reply = await made.handle(forward, request);
    if (!reply) return response.destroy();
    response
      .writeHead(reply.status, { "Content-Type": reply.type ?? "text/plain", ...reply.headers })
      .end(reply.text);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  made.close = () => server.close().closeAllConnections();
  t.after(made.close);
  return Object.assign(made, { url: `http://127.0.0.1:${server.address().port}` });
}
