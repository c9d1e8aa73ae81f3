"""The command `steled`: runs a node, and manages its keys, certificates and data."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Sequence

from cyclopts import App, CycloptsError

import node
from node.cli.exits import EXIT_OK, EXIT_USAGE, fail
from node.cli.settings import ways_to_set
from node.config import ConfigInvalid
from stele.cli.process.argument_checks import check_values
from stele.cli.process.entry import exit_as_signalled
from stele.cli.process.standard_streams import prepare_streams
from stele.cli.process.usage_errors import describe_usage
from stele.common.start_up import import_frozen

COMMANDS = {
    "serve": ("serve_command:serve_app", "Run one node of a cluster until SIGTERM or SIGINT."),
    "init": (
        "init_command:init",
        "Create settings, certificates, keys, and an administrator's token for a cluster.",
    ),
    "keys": ("key_commands:keys_app", "Create, rotate and retire the keys that sign checkpoints."),
    "token": (
        "token_command:token_app",
        "Create an API token with all permissions: the first one, or a replacement.",
    ),
    "certificates": (
        "certificate_commands:certificates_app",
        "Create and renew certificates of nodes and clients.",
    ),
    "fsck": ("checking:fsck", "Verify all data of a stopped node against its journal, and list differences."),
    "check-backup": (
        "check_backup_command:check_backup",
        "Restore a backup into a temporary folder, and verify its data and signatures.",
    ),
    "repair": (
        "checking:repair",
        "Set aside the damaged database of a stopped node, so that it gets a new one.",
    ),
    "restore": (
        "restore_command:restore_app",
        "Make a new cluster of one node from an archive or a backup, after all nodes were lost.",
    ),
    "recover": (
        "recover_command:recover_app",
        "Make a new cluster of one stopped node, after a majority was lost permanently.",
    ),
    "receipt-checker": (
        "checker_command:receipt_checker",
        "Print one HTML file with which anybody checks a receipt in a browser, offline.",
    ),
    "demo": (
        "demo_command:demo",
        "Run a cluster on this machine, with a process for each node and a sample ledger.",
    ),
}
"""Maps each command to its `module:attribute` and its help summary.

Only the command in use is imported, so that all start quickly.
"""

HELP_FLAGS = ("--help", "-h")


def build_app(*, lists_commands: bool = False) -> App:
    """Register all commands.

    `lists_commands`: for `--help`, which lists the summaries and imports no command.
    """
    built = App(
        name="steled",
        version=node.__version__,
        version_format="plaintext",
        help="The server of Stele, a replicated ledger database whose documents can be proved.",
        help_flags=HELP_FLAGS,
        config=check_values,
        result_action="return_value",
    )
    for name, (place, summary) in COMMANDS.items():
        built.command(f"node.cli.{place}", name=name, help=summary if lists_commands else None)
    return built


app = build_app()


def main(arguments: Sequence[str] | None = None) -> None:
    """Entry point of `steled`.

    Exits with 0, 1 (failed), 2 (wrong usage), 70 (damaged data or a broken invariant) or 74 (the disk is full
    or fails). An interrupted command exits with 128 plus the signal.
    """
    prepare_streams()
    owns_process = arguments is None
    arguments = sys.argv[1:] if arguments is None else arguments
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, exit_as_signalled)
        if not {"serve", "demo"}.intersection(arguments[:1]):  # A server in a container survives SIGHUP.
            signal.signal(signal.SIGHUP, exit_as_signalled)
    if owns_process and "serve" in arguments[:1] and set(HELP_FLAGS).isdisjoint(arguments):
        # Import all that the node serves now: its package may be upgraded while it runs.
        for module in ("node.app", "node.fronts"):
            import_frozen(module)
    shows_help = not arguments or arguments[0] in HELP_FLAGS
    try:
        code = (build_app(lists_commands=True) if shows_help else app)(
            arguments, exit_on_error=False, print_error=False
        )
    except CycloptsError as error:
        code = fail(f"{describe_usage(error)}{ways_to_set(error)}\n(see steled --help)", EXIT_USAGE)
    except ConfigInvalid as error:
        code = fail(str(error), EXIT_USAGE)
    sys.exit(code if isinstance(code, int) else EXIT_OK)


if __name__ == "__main__":
    main()
