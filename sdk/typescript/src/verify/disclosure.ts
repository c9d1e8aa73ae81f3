/** Finds the holds whose terms a receipt shows. */

import type { JsonObject } from "../format/json.js";

/** The key of a concealed hold's stand-in. No document can have it. */
const NO_KEY = "/";

interface Revision {
  leaf?: { table: string };
  data?: { name: string; holds?: { id: number; key?: string }[] };
}

/** A warning if a verified receipt of a document or a block shows plain holds. */
export function holdWarning(receipt: JsonObject): string | undefined {
  const { proof, block } = receipt as {
    proof?: { table?: { revision?: Revision } };
    block?: { revisions: Revision[] };
  };
  const revision = proof?.table?.revision ?? block?.revisions[0];
  const entry = revision?.leaf?.table === "$tables@0" ? revision.data : undefined;
  const ids = entry?.holds?.filter((each) => each.key !== NO_KEY).map((each) => each.id);
  if (!entry || !ids?.length) return undefined;
  return (
    `the receipt shows the key, reason and author of hold ${ids.join(", ")} on table ${entry.name}: ` +
    "`stele hold conceal` keeps holds out of later receipts of the present"
  );
}
