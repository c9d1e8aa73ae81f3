"""Errors of verification.

Trust a value only after its check has returned without one.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager


class VerificationError(Exception):
    """A failed check.

    `what` names the value checked, `expected` and `found` its contents.
    """

    def __init__(self, what: str, *, expected: object = None, found: object = None) -> None:
        message = what
        if expected is not None or found is not None:
            message = f"{what}: expected {_shown(expected)}, found {_shown(found)}"
        super().__init__(message)
        self.what = what
        self.expected = expected
        self.found = found


class Malformed(VerificationError):
    """Input that violates its format."""


class UnknownForm(Malformed):
    """Input with an unknown JSON member or kind.

    It may come from a newer release, or be forged: it has not been proved to be in the journal.
    """


class NewerFormat(VerificationError):
    """A record or file of a newer version. Nothing was verified, and nothing points to tampering."""

    code = "client-outdated"

    def __str__(self) -> str:
        return (
            f"upgrade the client: a newer version of Stele wrote this, and nothing was verified ({self.what})"
        )


class NotChecked(VerificationError):
    """A check that did not finish, as for lack of time or memory. The input may be genuine or forged."""

    code = "not-checked"

    def __str__(self) -> str:
        return f"the receipt could not be checked, so do not rely on it yet: {self.what}"


class MalformedNote(Malformed):
    """Text that is not a signed note (C2SP signed-note)."""


class InvalidVerifierKey(VerificationError):
    """An unusable verifier key, or two indistinguishable ones."""


class InvalidPolicy(VerificationError):
    """Text that is not a trust policy (C2SP tlog-policy)."""


class InvalidSignature(VerificationError):
    """A trusted key's signature that does not verify."""


class InvalidKeyStatement(VerificationError):
    """A malformed statement about a cluster's keys, or one its signers may not make."""


class InvalidTimestamp(VerificationError):
    """A timestamp that no trusted authority issued for this checkpoint."""


class Unsigned(VerificationError):
    """A note that lacks required signatures of trusted keys."""


class OtherKeys(Unsigned):
    """A checkpoint that the keys of a policy have not signed. It may be genuine."""

    likely_cause = (
        "A key rotation, a recovery or a move has this effect. After a routine rotation, run `stele policy "
        "update`; else use the policy of the checkpoint's time and cluster, unless its keys were stolen"
    )

    def __str__(self) -> str:
        return f"{super().__str__()}. {self.likely_cause}"


class TooFewCosigners(OtherKeys):
    """A checkpoint of the policy's log that was taken before the policy's quorum had cosigned it."""

    likely_cause = (
        "A receipt or export may have been made without a policy, before enough cosigners had signed: ask "
        "for a new one, made with this policy"
    )


class OtherCosigners(TooFewCosigners):
    """A checkpoint that lacks the policy's quorum, but has signatures of other keys.

    Those keys may have replaced the policy's keys.
    """

    likely_cause = f"{TooFewCosigners.likely_cause}. Other keys have signed it, too. {OtherKeys.likely_cause}"


class Unapproved(VerificationError):
    """A revision without signatures that its table's rules, or the reader, demand."""


class InvalidProof(VerificationError):
    """A Merkle path that does not lead to the root."""


class Mismatch(VerificationError):
    """A value that differs from the one committed to."""


class BrokenChain(VerificationError):
    """Blocks or revisions that are not consecutive."""


class Incomplete(VerificationError):
    """Input that is truncated, or does not cover what was requested."""


class Unprovable(Incomplete):
    """An export whose first line says that no checkpoint covers it. It may be genuine."""


@contextmanager
def checking(subject: str, advice: str = "") -> Iterator[None]:
    """Prefix the message of any VerificationError with `subject`, such as "the export a.ndjson"."""
    try:
        yield
    except VerificationError as error:
        altered = Malformed | InvalidSignature | InvalidProof | Mismatch | BrokenChain | Incomplete
        is_altered = isinstance(error, altered) and not isinstance(error, Unprovable)
        verdict = "was altered or is invalid" if is_altered else "is not proved"
        error.args = (f"{subject} {verdict}: {error.args[0]}{advice and '. '}{advice}",)
        raise


def _shown(value: object) -> str:
    if isinstance(value, bytes):
        return value.hex() or "nothing"
    return "nothing" if value is None else repr(value) if isinstance(value, str) else str(value)
