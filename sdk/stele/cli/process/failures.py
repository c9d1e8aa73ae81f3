"""The exit code and the message for each error that a command expects."""

from __future__ import annotations

import hashlib

from stele.cli.offline.failures import message_of, offline_exit_of
from stele.cli.process.exits import Exit, InputError, UsageError
from stele.client import (
    Conflict,
    Forbidden,
    Invalid,
    NotFound,
    NotTrusted,
    OutcomeUnknown,
    SteleError,
    Unauthenticated,
    Unavailable,
    VerificationFailed,
)
from stele.client.trust.memory import state_path
from stele.common.files import write_private
from stele.encryption import DecryptionFailed
from stele.hardware import HardwareKeyError, TokenUnavailable
from stele.source.errors import Gap
from stele.verify.errors import VerificationError

FAILURES = (SteleError, VerificationError, HardwareKeyError, InputError, UsageError)


def exit_of(error: Exception) -> Exit:
    """The exit code for an error."""
    match error:
        case TokenUnavailable() | OutcomeUnknown():
            return Exit.UNAVAILABLE
        case NotFound():
            return Exit.NOT_FOUND
        case Unauthenticated() | Forbidden():
            return Exit.DENIED
        case Gap():
            return Exit.GAP
        case Conflict():
            return Exit.REFUSED
        case Unavailable():
            return Exit.UNAVAILABLE
        # The trust settings or the version are wrong: nothing was verified, so no verification failed.
        case NotTrusted():
            return Exit.ERROR
        case VerificationFailed() | DecryptionFailed():
            return Exit.VERIFICATION_FAILED
        case _:
            return offline_exit_of(error)


def describe(error: Exception, *, takes_key: bool = True) -> str:
    """The message for an error, with its request id. `takes_key`: the command has --idempotency-key."""
    code = exit_of(error)
    line = message_of(error, code)
    if code is Exit.VERIFICATION_FAILED:
        return f"{line}{_kept_evidence(error)}"
    notes: list[str] = []
    if isinstance(error, SteleError) and error.problem is not None:
        problem = error.problem
        if problem.current_version is not None:
            notes.append(f"current version {problem.current_version}")
        if problem.tx is not None:
            notes.append(f"transaction {problem.tx}")
        if problem.request_id:
            notes.append(f"request {problem.request_id}")
    if isinstance(error, OutcomeUnknown) and error.idempotency_key is not None:
        with_key = f"repeat with --idempotency-key {error.idempotency_key}"
        notes.append(with_key if takes_key else "check the ledger before you repeat it")
    return f"{line} ({', '.join(notes)})" if notes else line


def _kept_evidence(error: Exception) -> str:
    """Save the signed checkpoints of a failed verification. Returns a line that says where."""
    notes = [error.remembered, error.seen] if isinstance(error, VerificationFailed) else []
    shown = [note for note in notes if note]
    if not shown:
        return ""
    text = "\n".join(shown).encode("utf-8", "surrogateescape")
    try:
        path = state_path().with_name(f"evidence-{hashlib.sha256(text).hexdigest()[:16]}.note")
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_private(path, text)
    except (OSError, Invalid) as failure:
        return f"\nthe signed checkpoints could not be kept as evidence: {failure}"
    return f"\nthe signed checkpoints are evidence, kept in {path}"
