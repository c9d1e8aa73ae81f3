"""Maps the errors of offline commands to exit codes and messages."""

from __future__ import annotations

from stele.cli.process.exits import Exit, UsageError
from stele.cli.terminal.output import escaped
from stele.verify.errors import InvalidPolicy, InvalidVerifierKey, NewerFormat, NotChecked, VerificationError


def offline_exit_of(error: Exception) -> Exit:
    match error:
        case UsageError():
            return Exit.USAGE
        # The trust settings, the version or the machine prevented the check, so no verification failed.
        case InvalidPolicy() | InvalidVerifierKey() | NewerFormat() | NotChecked():
            return Exit.ERROR
        case VerificationError():
            return Exit.VERIFICATION_FAILED
        case _:
            return Exit.ERROR


def message_of(error: Exception, code: Exit) -> str:
    if code is Exit.VERIFICATION_FAILED:
        # The message may quote the receipt, whose lines must not pass for a verdict.
        text = escaped(str(error)) if isinstance(error, VerificationError) else str(error)
        return f"VERIFICATION FAILED: {text}"
    return " ".join(str(error).split())
