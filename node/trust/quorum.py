"""The parameter `cosigners`: the quorum of a client's trust policy.

    cosigners = id | threshold "(" cosigners {"," cosigners} ")"

An `id` is the key id in a verifier key, eight hex digits: "2(0d3f9a11,77aa03c2,c01b55d9)" means any two of
three keys. Key ids also distinguish the keys of one replica, which share a name.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass

_token = re.compile(r"([0-9a-f]{8})|([1-9][0-9]{0,2})\(|(\))|(,)").match


class QuorumInvalid(ValueError):
    """The text is not a quorum."""


@dataclass(frozen=True, slots=True)
class CosignerQuorum:
    """A rule for which keys must cosign a checkpoint, such as any two of three.

    `steps` has the rule in postfix order: key ids, and (threshold, members) after the items of each group.
    """

    steps: tuple[bytes | tuple[int, int], ...]

    @classmethod
    def parse(cls, text: str) -> CosignerQuorum:
        """Parse a quorum. Raises QuorumInvalid."""
        steps: list[bytes | tuple[int, int]] = []
        open_groups: list[list[int]] = []  # [threshold, members so far]
        position, wants_member = 0, True
        while position < len(text):
            token = _token(text, position)
            if token is None or wants_member != (token[1] is not None or token[2] is not None):
                raise QuorumInvalid(f"unexpected {text[position : position + 16]!r} at character {position}")
            position = token.end()
            if token[2] is not None:
                open_groups.append([int(token[2]), 0])
                continue
            if token[1] is not None:
                steps.append(bytes.fromhex(token[1]))
            elif not open_groups:
                raise QuorumInvalid("a list of cosigners needs a threshold, as in 2(...)")
            elif token[4] is not None:
                wants_member = True
                continue
            else:
                required, members = open_groups.pop()
                if required > members:
                    raise QuorumInvalid(f"{required} of {members} cosigners")
                steps.append((required, members))
            if open_groups:
                open_groups[-1][1] += 1
            wants_member = False
        if open_groups or wants_member:
            raise QuorumInvalid("the text ends early")
        return cls(tuple(steps))

    @property
    def key_ids(self) -> frozenset[bytes]:
        return frozenset(step for step in self.steps if isinstance(step, bytes))

    def is_met_by(self, key_ids: Collection[bytes]) -> bool:
        """Whether signatures by these keys meet the quorum."""
        met: list[bool] = []
        for step in self.steps:
            if isinstance(step, bytes):
                met.append(step in key_ids)
            else:
                required, members = step
                enough = sum(met[-members:]) >= required
                del met[-members:]
                met.append(enough)
        return met == [True]
