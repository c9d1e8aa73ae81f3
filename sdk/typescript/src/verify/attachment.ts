/** The files that a verified block proves. The receipt of an attachment is that of its block. */

import { sha256, toHex, utf8 } from "../format/bytes.js";
import type { Block } from "./block.js";
import { ensure } from "./errors.js";
import { tableName } from "./records.js";
import { count, hash, openStruct, text } from "./shape.js";

const ATTACHMENTS_TABLE = "_stele_attachments";
const MANIFEST_KEY = /^m\.(\d+)\.([0-9a-f]{64})\.([0-9a-f]{32})$/;

const Manifest = openStruct({
  name: text,
  media_type: text,
  size_bytes: count,
  sha256: hash,
  table: text,
  key: text,
});

/** A file that was committed with this version of the document that its manifest names. */
export interface ProvenFile {
  id: string;
  manifest: ReturnType<typeof Manifest>;
  version: number;
}

/** The files whose manifests a verified block shows. Compare `manifest.sha256` with the hash of your copy. */
export async function filesIn({ revisions }: Block): Promise<ProvenFile[]> {
  const owner = revisions[0]?.leaf;
  const files: ProvenFile[] = [];
  for (const { leaf, data } of revisions) {
    const [, tableNumber, keyHash, id] = MANIFEST_KEY.exec(leaf.key) ?? [];
    if (tableName(leaf.table) !== ATTACHMENTS_TABLE || !id || !data) continue;
    const manifest = Manifest(data, "manifest");
    const isNamed =
      manifest.table.endsWith(`@${tableNumber}`) && toHex(await sha256(utf8(manifest.key))) === keyHash;
    ensure(
      isNamed && owner?.op === "put" && owner.table === manifest.table && owner.key === manifest.key,
      "mismatch",
      `file ${id} was not committed with the document that it names`,
    );
    files.push({ id, manifest, version: owner.version });
  }
  return files;
}
