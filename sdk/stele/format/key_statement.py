"""Signed statements about a cluster's keys, which its journal keeps.

They say who signs checkpoints, and since when. A statement is a C2SP signed note. Its text has three or more
lines:

    stele-keys/v1
    set log | reset log | set replica <node id> | retire replica <node id>
    <verifier key>, one per line

The second line contains a space, so a statement can never be the text of a checkpoint, whose second line is a
number. Signatures are plain note signatures (type 01). `stele.verify.key_history` defines who has to sign
what; it shares no code with this module.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

KEY_STATEMENT_HEADER: Final = "stele-keys/v1"

ROUTINE: Final = "stele-keys/routine"
"""The log's key also signs under this name if the keys that a statement ends were neither lost nor stolen."""


def set_log_text(verifier_key: str) -> str:
    """The statement that sets or replaces the log key (type 01)."""
    return f"{KEY_STATEMENT_HEADER}\nset log\n{verifier_key}\n"


def reset_log_text(verifier_key: str) -> str:
    """The statement that replaces a lost log key."""
    return f"{KEY_STATEMENT_HEADER}\nreset log\n{verifier_key}\n"


def set_replica_text(node_id: str, verifier_keys: Sequence[str]) -> str:
    """This replica cosigns with these keys from now on.

    One is of type 04, an optional one of type 06.
    """
    return "\n".join([KEY_STATEMENT_HEADER, f"set replica {node_id}", *verifier_keys, ""])


def retire_replica_text(node_id: str, verifier_keys: Sequence[str]) -> str:
    """These keys of this replica are invalid for new checkpoints from now on."""
    return "\n".join([KEY_STATEMENT_HEADER, f"retire replica {node_id}", *verifier_keys, ""])
