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
"""The signer name of an extra signature that marks a key change as routine.

The cluster adds that signature, made with its log key, if the outgoing keys were neither lost nor stolen.
"""


def set_log_text(verifier_key: str) -> str:
    """The statement that sets or replaces the log key (type 01)."""
    return f"{KEY_STATEMENT_HEADER}\nset log\n{verifier_key}\n"


def reset_log_text(verifier_key: str) -> str:
    """The statement that replaces a lost log key."""
    return f"{KEY_STATEMENT_HEADER}\nreset log\n{verifier_key}\n"


def set_replica_text(node_id: str, verifier_keys: Sequence[str]) -> str:
    """The statement that sets or replaces a replica's cosigning keys.

    One key is Ed25519 (type 04); an optional second key is ML-DSA-44 (type 06).
    """
    return "\n".join([KEY_STATEMENT_HEADER, f"set replica {node_id}", *verifier_keys, ""])


def retire_replica_text(node_id: str, verifier_keys: Sequence[str]) -> str:
    """The statement that makes a replica's keys invalid for new checkpoints."""
    return "\n".join([KEY_STATEMENT_HEADER, f"retire replica {node_id}", *verifier_keys, ""])
