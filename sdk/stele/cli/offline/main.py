"""The command `stele-verify`."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NoReturn, get_args

from stele import __version__
from stele.cli.offline.checks import Demands, verify_receipt_file
from stele.cli.offline.failures import message_of, offline_exit_of
from stele.cli.offline.inputs import read_policy
from stele.cli.process.entry import exit_code_of, run_process
from stele.cli.process.exits import InputError, UsageError, complain
from stele.cli.terminal.output import Format
from stele.common.local_paths import local_path
from stele.verify.errors import VerificationError


def _path(text: str) -> Path:
    return Path(local_path(text))


_OPTIONS = (
    ("--policy", "FILE", _path, "the trust policy (required)"),
    ("--ledger", "NAME", str, "the ledger that the receipt must be of"),
    ("--attachment", "FILE", _path, "the file that the receipt must prove"),
    ("--timestamp-ca-file", "FILE", _path, "PEM file of the authorities whose timestamps are accepted"),
    ("--before", "TIME", str, "the timestamp must be earlier (RFC 3339), and cover the signatures"),
    ("--signers-required", "COUNT", int, "how many signers must have signed; by default all"),
    ("--csv", "FILE", local_path, "save the verified rows of a query in this file"),
)
"""The options that take one value."""


def main(arguments: Sequence[str]) -> int:
    """Verify a receipt, print what it proves, and return the exit code.

    checks.py runs these checks in this order. The code in stele.verify marks each with its number.

     1. Policy: it has a log key for the receipt's ledger (policy.py).
     2. Checkpoint: that key and a quorum of cosigners have signed it (checkpoint.py).
     3. Seal: it is the checkpoint's last block, and gives the state root (evidence.py).
     4. Table: the catalogue gives the id of the table with that name (proof.py).
     5. State map: the key's row, or its absence, leads to the state root (state_map.py).
     6. Content: each revision is in the checkpoint, commits to its data, and is approved (entry.py).
     7. Claim: the revisions are those that the receipt's kind, version or moment names (receipt.py).
     8. Timestamp: it covers the checkpoint, and a trusted authority has signed it (timestamp.py).
     9. Rows: the replicas have signed them (answer.py), or the proved ranges give them (stele.complete).
    10. Demands: the time, the attachment and the ledger are those of the options.

    A cosigned answer needs 1, 2, 9 and 10. A block needs no seal, table or state map.
    """
    try:
        options = _options(arguments)
        path, policy, output = options.pop("receipt"), options.pop("policy"), options.pop("output")
        demands = Demands(**options)
        return exit_code_of(lambda: verify_receipt_file(path, read_policy(policy), demands, output))
    except (VerificationError, InputError, UsageError) as error:
        code = offline_exit_of(error)
        complain(message_of(error, code))
        return code


def console() -> None:
    """Entry point of the console script."""
    run_process(main)


class _Parser(ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise UsageError(f"{message}; see --help")


def _options(arguments: Sequence[str]) -> dict[str, Any]:
    parser = _Parser(
        prog="stele-verify",
        description="Verify a receipt offline.",
        epilog="Exit code 6: verification failed; 1: the receipt could not be checked; 2: usage.",
        allow_abbrev=False,
    )
    parser.add_argument("receipt", metavar="RECEIPT", type=local_path)
    for flag, value, kind, text in _OPTIONS:
        parser.add_argument(
            flag,
            metavar=value,
            type=kind,
            help=text,
            action="append",
            default=[],
            required=flag == "--policy",
        )
    parser.add_argument(
        "--accept-text-timestamp",
        action="store_true",
        help="with --before, accept a timestamp without the signatures",
    )
    parser.add_argument(
        "--signer",
        metavar="KEY",
        action="append",
        default=[],
        help="a key that must have signed the contents; may be repeated",
    )
    parser.add_argument("-o", "--output", choices=get_args(Format), default="table")
    parser.add_argument("--version", action="version", version=__version__)
    options = vars(parser.parse_args(arguments))
    for flag, *_ in _OPTIONS:  # By itself, argparse would ignore all values but the last.
        name = flag.removeprefix("--").replace("-", "_")
        if len(options[name]) > 1:
            parser.error(f"{flag} is given twice")
        options[name] = options[name][0] if options[name] else None
    return options
