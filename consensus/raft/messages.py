"""The messages between members: tagged MessagePack arrays, which must fit their type exactly.

The Raft messages are those of the thesis: figure 3.1 and sections 3.10, 6.4 and 9.6.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec
from msgspec import Meta, Struct

from consensus import limits
from consensus.errors import MalformedMessage
from consensus.membership import Membership
from consensus.raft.snapshot import Digest, Snapshot

Count: TypeAlias = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
NodeId: TypeAlias = Annotated[str, Meta(min_length=1, max_length=limits.NODE_ID_LENGTH_MAX)]
Records: TypeAlias = Annotated[tuple[bytes, ...], Meta(max_length=limits.BATCH_ENTRIES_MAX)]

REVISION = 1
"""The revision of the messages that this code reads. Each connection negotiates it (wire/handshake.py).

Unlike the version of the protocol, it changes nothing that is stored, so a member can return to older code.
Members refuse unknown fields, so `Transport.send` must leave a new field out on links of a lower revision.
"""


class RequestVote(Struct, frozen=True, tag=10, array_like=True, forbid_unknown_fields=True, gc=False):
    """A candidate asks for a vote (thesis section 3.4) and shows the end of its log (section 3.6.1).

    `transfer` means that the leader told the candidate to campaign (section 3.10). Members then vote even if
    they are still in contact with the leader.
    """

    term: Count
    last_index: Count
    last_term: Count
    transfer: bool


class VoteResponse(Struct, frozen=True, tag=11, array_like=True, forbid_unknown_fields=True, gc=False):
    """The answer to RequestVote."""

    term: Count
    granted: bool


class Append(Struct, frozen=True, tag=12, array_like=True, forbid_unknown_fields=True, gc=False):
    """AppendEntries (thesis section 3.5); without entries, a heartbeat.

    `entries` are records (record.py) that follow `prev_index`. `commit_index` is at most the last index that
    the message covers. `round` counts the leader's read confirmation rounds (section 6.4).
    `retain_index` is the lowest index that every member is known to hold in this term, 0 when unknown.
    `fingerprint` is the index and checksum of an entry up to `prev_index`, which tells two histories apart.
    `pinned_index` is the lowest index that members need while they catch up, 0 for none; followers keep it
    too, because they may become the leader.
    """

    term: Count
    prev_index: Count
    prev_term: Count
    entries: Records
    commit_index: Count
    round: Count
    retain_index: Count
    fingerprint: tuple[Count, Count] | None = None
    pinned_index: Count = 0


class AppendResponse(Struct, frozen=True, tag=13, array_like=True, forbid_unknown_fields=True, gc=False):
    """The answer to Append.

    Accepted: `log_index` is the last index that the message proved to match. Refused: `log_index` is the
    message's `prev_index`; `conflict_term` is the term this log has there and `conflict_index` its first
    index of that term; or term 0 and the index after this log's end (thesis section 3.5).
    A message of an older term is refused with `log_index` and `round` 0, which confirm nothing. Otherwise,
    `round` is the message's.
    `promise_us`: for so many microseconds after hearing this leader, the sender elects nobody (reads.py).
    `declines`: the sender is about to stop, or should not lead for another reason.
    `has_backlog`: the sender's store lags with its compactions (state_machine.py).
    """

    term: Count
    accepted: bool
    log_index: Count
    conflict_index: Count
    conflict_term: Count
    round: Count
    promise_us: Count = 0
    declines: bool = False
    has_backlog: bool = False


class PreVote(Struct, frozen=True, tag=14, array_like=True, forbid_unknown_fields=True, gc=False):
    """Asks whether the receiver would vote for the sender in `term`, its next one.

    Thesis section 9.6; fields as in RequestVote.
    """

    term: Count
    last_index: Count
    last_term: Count


class PreVoteResponse(Struct, frozen=True, tag=15, array_like=True, forbid_unknown_fields=True, gc=False):
    """The answer to PreVote. `term` is the voter's own, `asked_term` the one that PreVote asked about."""

    term: Count
    asked_term: Count
    granted: bool


class TimeoutNow(Struct, frozen=True, tag=16, array_like=True, forbid_unknown_fields=True, gc=False):
    """The leader of `term` tells a follower that has its whole log to campaign (thesis section 3.10)."""

    term: Count


class Contacts(Struct, frozen=True, tag=17, array_like=True, forbid_unknown_fields=True, gc=False):
    """The sender's newest committed membership: sent first on a connection, and when it changes.

    `index` is the membership's log index. A receiver with an older membership learns the other members'
    addresses. This message never affects quorums.
    """

    index: Count
    membership: Membership


class InstallSnapshot(Struct, frozen=True, tag=18, array_like=True, forbid_unknown_fields=True, gc=False):
    """A chunk of a snapshot (thesis section 5.3): `data` at `offset`, and its CRC-32.

    Without data, it asks how much the follower has. It proves nothing about the follower's log (F1).
    """

    term: Count
    snapshot: Snapshot
    offset: Count
    checksum: Count
    data: Annotated[bytes, Meta(max_length=limits.SNAPSHOT_CHUNK_SIZE_BYTES)]


class SnapshotResponse(Struct, frozen=True, tag=19, array_like=True, forbid_unknown_fields=True, gc=False):
    """Tells the leader that the follower has `offset` bytes of the snapshot `digest`.

    `accepted`: the chunk was the next one. A follower that does not need the snapshot answers with
    AppendResponse.
    """

    term: Count
    digest: Digest
    accepted: bool
    offset: Count


class Installing(Struct, frozen=True, tag=20, array_like=True, forbid_unknown_fields=True, gc=False):
    """Reports that the sender is installing the snapshot at `index`, and will need the later entries.

    It has finished `done` of `total` items of its current `step`. `pulses` rises while it works, also in a
    step that counts no items. The message acknowledges no entries (F1 in docs/internals/consensus.md).
    """

    index: Count
    step: Count = 1
    done: Count = 0
    total: Count = 0
    pulses: Count = 0


class Notice(Struct, frozen=True, tag=30, array_like=True, forbid_unknown_fields=True, gc=False):
    """A message between the applications on two nodes, outside Raft. It may be lost."""

    body: Annotated[bytes, Meta(max_length=limits.NOTICE_SIZE_BYTES_MAX)]


Answer: TypeAlias = VoteResponse | AppendResponse | PreVoteResponse | SnapshotResponse
Message: TypeAlias = (
    Answer | RequestVote | Append | PreVote | TimeoutNow | InstallSnapshot | Contacts | Installing
)

Outgoing: TypeAlias = list[tuple[str, list[Message]]]
"""Messages for each peer, in order."""


class Outbox:
    """Messages to send once the log is on disk.

    Each received message and each tick adds a bounded number.
    """

    def __init__(self) -> None:
        self._waiting: dict[str, list[Message]] = {}

    def put(self, peer_id: str, message: Message) -> None:
        self._waiting.setdefault(peer_id, []).append(message)

    def take(self) -> Outgoing:
        if not self._waiting:
            return []
        taken, self._waiting = self._waiting, {}
        return sorted(taken.items())


_encoder = msgspec.msgpack.Encoder()
_frame_decoder: msgspec.msgpack.Decoder[Message | Notice] = msgspec.msgpack.Decoder(Message | Notice)

encode = _encoder.encode


_MESSAGE_SIZE_BYTES = 256


def size_of(message: Message) -> int:
    """Approximate memory use of a message, in bytes."""
    if isinstance(message, Append):
        return _MESSAGE_SIZE_BYTES + sum(map(len, message.entries))
    if isinstance(message, InstallSnapshot):
        return _MESSAGE_SIZE_BYTES + len(message.data)
    return _MESSAGE_SIZE_BYTES


def decode_frame(body: bytes | memoryview) -> Message | Notice:
    """Decodes a frame that follows the handshake. Raises MalformedMessage."""
    try:
        return _frame_decoder.decode(body)
    except msgspec.MsgspecError as error:
        raise MalformedMessage(f"not a message: {error}") from error
