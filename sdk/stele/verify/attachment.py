"""List the file attachments that were committed in a verified block (stele.format.attachment)."""

from __future__ import annotations

from typing import NamedTuple

from stele.format.attachment import FileKeys, Manifest, owner_part
from stele.format.names import make_table_id, table_name
from stele.rules.system import ATTACHMENTS_TABLE
from stele.verify import shape
from stele.verify.errors import Mismatch
from stele.verify.proof_shape import ShownBlock


class ProvedFile(NamedTuple):
    """A verified attachment. `manifest` names its document, and `version` the revision it came with."""

    id: str
    manifest: Manifest
    version: int


def files_in(block: ShownBlock) -> list[ProvedFile]:
    """The files whose manifests a block shows. The block must be verified. Raises VerificationError."""
    found = []
    for revision in block.revisions:
        leaf, owner = revision.leaf, block.revisions[0].leaf
        keys = FileKeys.of(leaf.key) if table_name(leaf.table) == ATTACHMENTS_TABLE else None
        if keys is None or keys.manifest != leaf.key or not isinstance(revision.data, dict):
            continue
        manifest = shape.convert(revision.data, Manifest, "manifest")
        is_named = keys.owner == owner_part(keys.table_number, owner.key)
        is_named = is_named and owner.table == make_table_id(table_name(owner.table), keys.table_number)
        if (manifest.table, manifest.key, "put") != (owner.table, owner.key, owner.op) or not is_named:
            raise Mismatch(
                "the file's owner", expected=(owner.table, owner.key), found=(manifest.table, manifest.key)
            )
        found.append(ProvedFile(keys.id, manifest, owner.version))
    return found
