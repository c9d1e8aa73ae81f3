/** Replays an export of $system, the ledger of keys. A result counts once a trusted quorum has signed its root. */

import { parseJson } from "../format/json.js";
import { provedContents } from "./block.js";
import { decoded, ensure, expect, unlessRefused } from "./errors.js";
import { applyStatement, type ClusterKeys, NO_KEYS } from "./key-history.js";
import { type Tree, TreeBuilder } from "./merkle.js";
import { ShownBlock } from "./proof-shape.js";
import { Header, leafHash, tableName } from "./records.js";
import { nullable, oneOf, openStruct, readProved, text } from "./shape.js";

const KEY_BLOCKS_MAX = 1 << 16;

const ExportStart = openStruct({ export: oneOf(1), checkpoint: nullable(text) });

/** The keys of a cluster as of a seal. */
export type Standing = ClusterKeys & Tree;

/** The keys after each seal, oldest first, and the checkpoints that the export contains. */
export async function replayKeys(exported: string): Promise<{ standings: Standing[]; notes: string[] }> {
  const [first = "", ...lines] = exported.trimEnd().split("\n", KEY_BLOCKS_MAX + 2);
  ensure(
    lines.length <= KEY_BLOCKS_MAX,
    "incomplete",
    `the ledger of keys has more than ${KEY_BLOCKS_MAX} blocks`,
  );
  const parse = (line: string) => decoded("the ledger of keys", () => parseJson(line));
  // No trusted key may be left to tell a newer record from a forged one, so unknown ones count as newer.
  const { checkpoint } = readProved(ExportStart, parse(first), "export");
  const notes = checkpoint ? [checkpoint] : [];
  const standings: Standing[] = [];
  const tree = new TreeBuilder();
  let keys = NO_KEYS;
  for (const line of lines) {
    const shown = readProved(ShownBlock, parse(line), "block");
    const { header, revisions } = await provedContents(readProved(Header, shown.header, "header"), shown);
    expect("block of the ledger of keys", tree.size, header.seq, "broken-chain");
    await tree.append(await leafHash(shown.header));
    for (const { leaf, data } of revisions) {
      const table = tableName(leaf.table);
      if (table === "checkpoints" && typeof data?.checkpoint === "string") notes.push(data.checkpoint);
      if (table !== "keys" || leaf.op !== "put") continue;
      // Without a statement, a retired key would seem valid. An invalid one has no effect.
      ensure(data, "incomplete", `block ${header.seq}: a statement about keys is withheld`);
      keys = (await unlessRefused(() => applyStatement(keys, text(data.statement, "statement")))) ?? keys;
    }
    if (header.kind === "seal") standings.push({ ...keys, size: tree.size, root: await tree.root() });
  }
  return { standings, notes };
}
