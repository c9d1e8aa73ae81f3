"""The query parameters that ask for the cosignatures of a majority of the voters."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from stele.verify.note import VerifierKey


def majority_of(voters: Collection[str], keys: Mapping[str, Sequence[VerifierKey]]) -> tuple[int, str]:
    """Return (`cosignatures`, `cosigners`). A node that has several keys must sign with all of them."""
    majority = len(voters) // 2 + 1
    ids = [[key.key_id.hex() for key in keys[node]] for node in keys if node in voters]
    if len(ids) < len(voters):
        # A number alone also counts standbys. It must do until a new cluster has recorded the voters' keys.
        return majority, ""
    return majority, _quorum(majority, [_quorum(len(each), each) for each in ids])


def _quorum(required: int, members: list[str]) -> str:
    return f"{required}({','.join(members)})"
