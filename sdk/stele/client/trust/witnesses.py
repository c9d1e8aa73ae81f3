"""Requests to witnesses for cosignatures (https://c2sp.org/tlog-witness)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

import aiohttp

from stele.client.errors import Conflict, ServerFailed, Unavailable, WitnessAhead
from stele.client.limits import ATTEMPT_TIMEOUT_S, WITNESS_ANSWER_SIZE_BYTES_MAX, WITNESS_ATTEMPTS_MAX
from stele.client.transport.proxies import reason_of
from stele.client.transport.route import without_password
from stele.verify.checkpoint import Checkpoint
from stele.verify.errors import VerificationError
from stele.verify.note import VerifierKey, open_note, parse_signature_line, split_note
from stele.verify.policy import Witness
from stele.verify.witness import SIZE_MEDIA_TYPE, AddCheckpoint

FetchPath = Callable[[int, int], Awaitable[Sequence[bytes]]]
"""Returns the consistency proof between two sizes of the log."""


async def ask_witness(
    session: aiohttp.ClientSession,
    witness: Witness,
    note: str,
    checkpoint: Checkpoint,
    fetch: FetchPath,
    *,
    old_size: int = 0,
) -> str:
    """The verified signature line of one witness for a checkpoint.

    `old_size` is the size it last cosigned, as far as known; the witness corrects a wrong one. Raises
    WitnessAhead, Conflict (it has cosigned a different tree), ServerFailed (it refuses, or its answer is not
    a cosignature), Unavailable.
    """
    note = _without_cosignatures(note, checkpoint.origin)
    for _ in range(WITNESS_ATTEMPTS_MAX):
        path = await fetch(old_size, checkpoint.size) if 0 < old_size < checkpoint.size else ()
        status, media_type, answer = await _post(
            session, witness, bytes(AddCheckpoint(old_size, tuple(path), note))
        )
        if status == 200:
            return _checked(answer, note, witness.key)
        if status != 409 or media_type != SIZE_MEDIA_TYPE:
            raise ServerFailed(f"witness {witness.key.name} refuses ({status}): {answer.strip()[:500]}")
        known = _size(answer, witness)
        if known > checkpoint.size:
            raise WitnessAhead(
                f"witness {witness.key.name} has cosigned size {known} already, and this is {checkpoint.size}"
            )
        if known == old_size:
            raise Conflict(f"witness {witness.key.name} has cosigned another tree of size {known}")
        old_size = known
    raise Conflict(f"concurrent submissions to witness {witness.key.name}; try again")


def has_cosigned(note: str, key: VerifierKey) -> bool:
    """Whether the note has a line by this very key. Another one may have the same name."""
    return any(_is_by(key, line) for line in split_note(note)[1])


def _without_cosignatures(note: str, origin: str) -> str:
    """The note with only the log's signatures.

    A witness ignores the others, but counts them against its limits: 16 signatures in Sigsum's parser, and
    10 KiB in litewitness, which the ML-DSA cosignatures of three replicas can exceed.
    """
    text, lines = split_note(note)
    own = [line for line in lines if parse_signature_line(line)[0] == origin]
    return "\n".join([text, *(own or lines), ""])


async def _post(session: aiohttp.ClientSession, witness: Witness, body: bytes) -> tuple[int, str, str]:
    if witness.url is None:
        raise ServerFailed(f"the policy states no URL of witness {witness.key.name}")
    timeout = aiohttp.ClientTimeout(total=ATTEMPT_TIMEOUT_S)
    url = witness.url.rstrip("/") + "/add-checkpoint"
    try:
        async with session.post(url, data=body, timeout=timeout, allow_redirects=False) as response:
            answer = b""
            async for piece in response.content.iter_any():  # It may arrive in several packets.
                answer += piece
                if len(answer) >= WITNESS_ANSWER_SIZE_BYTES_MAX:
                    break
            return response.status, response.content_type, answer.decode("utf-8", "replace")
    except (aiohttp.ClientError, TimeoutError, UnicodeError) as error:  # The last: no host has such a name.
        reason = reason_of(error)
        raise Unavailable(f"witness {witness.key.name} at {without_password(url)}: {reason}") from error


def _checked(answer: str, note: str, key: VerifierKey) -> str:
    """The verified signature line of this key. A witness may also answer with lines of other keys."""
    try:
        lines = [line for line in answer.removesuffix("\n").split("\n") if _is_by(key, line)]
        text = "".join(f"{line}\n" for line in lines[:1])
        open_note(split_note(note)[0] + "\n" + text, [key])
    except VerificationError as error:
        raise ServerFailed(f"the response of witness {key.name} is not a cosignature: {error}") from error
    return text


def _is_by(key: VerifierKey, line: str) -> bool:
    name, key_id, _ = parse_signature_line(line)
    return (name, key_id) == (key.name, key.key_id)


def _size(answer: str, witness: Witness) -> int:
    text = answer.removesuffix("\n")
    if not (text.isascii() and text.isdecimal() and len(text) <= 19):
        raise ServerFailed(f"witness {witness.key.name} answers a conflict without its size")
    return int(text)
