/** The contents of a block, which its header commits to. */

import type { JsonObject } from "../format/json.js";
import { expect } from "./errors.js";
import { TreeBuilder } from "./merkle.js";
import type { ShownBlock } from "./proof-shape.js";
import { checkContent, type Header, type Information, Leaf, leafHash, provedInformation } from "./records.js";
import { readProved } from "./shape.js";
import { checkErasureSignatures, signersOfLeaf } from "./signatures.js";

export interface BlockRevision {
  leaf: Leaf;
  /** Absent, like `data`, if the content is erased or withheld. */
  salt?: string | undefined;
  data?: JsonObject | undefined;
  /** The erasure block that the server states, without proof. */
  erased?: number | undefined;
  /** The verifier keys that signed the revision. */
  signers: readonly string[];
}

export interface Block {
  header: Header;
  info: Information;
  revisions: BlockRevision[];
}

export async function provedContents(header: Header, shown: ShownBlock): Promise<Block> {
  expect(`revisions of block ${header.seq}`, header.revision_count, shown.revisions.length);
  const tree = new TreeBuilder();
  for (const { leaf } of shown.revisions) await tree.append(await leafHash(leaf));
  expect(`root over the revisions of block ${header.seq}`, header.revision_root, await tree.root());
  const info = await provedInformation(header, shown.info);
  await checkErasureSignatures(header.ledger, info, header.at);
  const revisions: BlockRevision[] = [];
  for (const revision of shown.revisions) {
    const leaf = readProved(Leaf, revision.leaf, "leaf");
    await checkContent(leaf, revision.salt, revision.data);
    revisions.push({ ...revision, leaf, signers: await signersOfLeaf(header.ledger, leaf, header.at) });
  }
  return { header, info, revisions };
}
