"""The `stele` command: registers all commands, and converts errors to exit codes."""

from __future__ import annotations

from collections.abc import Sequence
from inspect import signature

from cyclopts import App, CycloptsError, Group

from stele import __version__
from stele.cli.process.argument_checks import check_values
from stele.cli.process.entry import exit_code_of, run_process
from stele.cli.process.exits import Exit, complain
from stele.cli.process.usage_errors import describe_usage
from stele.common.copies import warning_of_copies
from stele.common.start_up import import_frozen
from stele.common.system import IS_UNIX, needs_unix

HELP_FLAGS = ("--help", "-h")

HELP = """The command line of Stele, a ledger database whose documents can be proved.

Exit codes: 0 ok, 1 error, 2 usage, 3 not found, 4 refused by the state of the ledger, 5 unavailable,
6 VERIFICATION FAILED, 7 not permitted, 8 erased in part, 9 gap in a source, 130 interrupted.
"""


COMMANDS = {
    "ledger": ("definitions.ledgers:ledger_app", "Create, list and delete ledgers."),
    "table": ("definitions.ledgers:table_app", "Create, declare, list and drop tables."),
    "index": (
        "definitions.indexes:index_app",
        "Create, list and drop indexes of tables, and get advice on them.",
    ),
    "schema": ("schema:schema_app", "Show a ledger's definitions as a script, or apply scripts."),
    "document": ("data.documents:document_app", "Write and read documents."),
    "attachment": ("data.attachments:attachment_app", "Attach files to documents, list and download them."),
    "transaction": ("data.transactions:transaction_app", "Show transactions."),
    "erasure": (
        "erasures.subjects:erasure_app",
        "Erase the content of revisions permanently, and show the progress.",
    ),
    "block": ("journal.commands:block_app", "Show the blocks of a journal."),
    "checkpoint": ("journal.commands:checkpoint_app", "Signed checkpoints of a journal."),
    "proof": ("journal.commands:proof_app", "Merkle proofs of a journal."),
    "receipt": (
        "proofs.receipts:receipt_app",
        "Receipts: proofs in one file that anybody can check offline.",
    ),
    "report": (
        "proofs.reports:report_app",
        "Reports for auditors: what was verified, and events in a period.",
    ),
    "retention": ("erasures.retention:retention_app", "How long the contents of a table are kept."),
    "hold": ("erasures.holds:hold_app", "Holds, which keep contents until they are released."),
    "period": ("series.periods:period_app", "Keep a log in a ledger for each day, month or year."),
    "approval": ("access.approvals:approval_app", "Require several people to approve writes and erasures."),
    "policy": ("proofs.policies:policy_app", "Trust policies: the signatures that a checkpoint must have."),
    "cluster": (
        "cluster.commands:cluster_app",
        "Show the cluster, change its members, transfer its leadership.",
    ),
    "token": ("access.access_control:token_app", "Make, list and revoke API tokens."),
    "grant": ("access.access_control:grant_app", "Grant roles to principals, and revoke them."),
    "drill": ("drill.commands:drill_app", "Forge or damage a sample ledger, and see what detects it."),
    "import": ("journal.imports:import_app", "Import an export into another cluster."),
    "query": ("data.queries:query", "Run a PartiQL statement: SELECT … FROM … WHERE …, or UPDATE … SET …"),
    "changes": (
        "journal.changes:changes",
        "Show what changed, when, and who changed it, as far as you may see it.",
    ),
    "transact": (
        "data.transactions:transact",
        "Commit a transaction over several documents: all of it, or none.",
    ),
    "bulk": ("data.bulk:bulk", "Load many documents from CSV, JSON, xlsx or Parquet."),
    "watch": (
        "journal.watch:watch",
        "Print each change as it is committed, one block per line of JSON, until Ctrl-C.",
    ),
    "sink": (
        "connectors.sinks:sink_app",
        "Copy changes to Delta Lake, Kafka or a webhook as they are committed.",
    ),
    "source": ("connectors.sources:source_app", "Record the changes of a PostgreSQL database in a ledger."),
    "gateway": ("connectors.gateways:gateway_app", "Serve clients of PostgreSQL, or receive logs."),
    "export": (
        "journal.commands:export",
        "Export the journal as NDJSON, which `stele verify --file` checks offline.",
    ),
    "verify": ("proofs.verification:verify", "Verify a whole journal, or a receipt."),
    "audit": (
        "proofs.audit:audit",
        "Audit a ledger: check every block, version, state root and signed checkpoint.",
    ),
    "witness": (
        "proofs.witness:witness",
        "Run a witness (C2SP tlog-witness), which cosigns append-only logs.",
    ),
    "whoami": ("access.access_control:whoami", "Show the principal of the token, its groups and its roles."),
    "top": ("cluster.top:top", "Show nodes by zone, their throughput and their alarms, until q or Ctrl-C."),
    "usage": ("definitions.usage:usage", "Show the storage used by each ledger, or by each table of one."),
    "shell": ("shell.command:shell", "Run PartiQL statements interactively or from a script."),
    "console": (
        "console.command:console",
        "Serve a folder's web console until Ctrl-C, or print the address of a cluster's.",
    ),
    "backup": ("backups.commands:backup_app", "Back up the cluster, and restore backups."),
}
"""Maps each command to its `module:attribute` and its help summary.

Only the command in use is imported, so that all start quickly.
"""

GROUPS = {
    "Define ledgers and tables": ("ledger", "table", "index", "schema"),
    "Read and write": ("document", "attachment", "query", "shell", "transact", "transaction", "gateway"),
    "Load, export and stream": ("bulk", "import", "export", "watch", "sink", "source"),
    "Verify": ("verify", "receipt", "audit", "report", "policy", "witness", "drill"),
    "Inspect the journal": ("console", "changes", "block", "checkpoint", "proof"),
    "Retain and erase": ("retention", "hold", "erasure", "period"),
    "Control access": ("whoami", "token", "grant", "approval"),
    "Operate a cluster": ("cluster", "top", "usage", "backup"),
}
"""The sections of `--help`, in order."""

UNIX_COMMANDS = ("backup", "drill", "gateway", "sink", "source")
"""Commands that are unavailable on Windows. They need Unix system calls, some even at import time."""


def build_app(*, lists_commands: bool = False) -> App:
    """Register all commands.

    `lists_commands`: for `--help`, which lists the summaries and imports no command.
    """
    app = App(
        name="stele",
        help=HELP,
        help_flags=HELP_FLAGS,
        config=check_values,
        version=__version__,
        version_format="plaintext",
        result_action="return_value",
        exit_on_error=False,
        print_error=False,
        suppress_keyboard_interrupt=False,
    )
    for position, (title, names) in enumerate(GROUPS.items()):
        group = Group(title, sort_key=position)
        for name in names:
            place, summary = COMMANDS[name]
            app.command(
                f"stele.cli.{place}", name=name, help=summary if lists_commands else None, group=group
            )
    app["--help"].group = app["--version"].group = Group("Help", sort_key=len(GROUPS))
    return app


def run(arguments: Sequence[str]) -> int:
    """Run one command and return its exit code. Raises KeyboardInterrupt."""
    try:
        app = build_app(lists_commands=not arguments or arguments[0] in HELP_FLAGS)
        if "--version" in arguments[1:-1]:
            # With a value, it means a document's version, and must not skip the command.
            for each in app.parse_commands(arguments)[1]:
                each.version_flags = ()
        with warning_of_copies(lambda text: complain(f"warning: {text}")):
            return exit_code_of(lambda: app(arguments))
    except CycloptsError as error:
        complain(describe_usage(error))
        complain("see --help")
        return Exit.USAGE
    except Exception as error:
        # Imported here, because it imports the client, which --version and --help do not need.
        from stele.cli.process.failures import FAILURES, describe, exit_of

        if not isinstance(error, FAILURES):
            raise
        command = app.parse_commands(arguments)[1][-1].default_command
        takes_key = command is not None and "idempotency_key" in signature(command).parameters
        complain(describe(error, takes_key=takes_key))
        return exit_of(error)


def _import_and_run(arguments: Sequence[str]) -> int:
    command = next((each for each in arguments if not each.startswith("-")), None)
    if command in UNIX_COMMANDS and not IS_UNIX:
        complain(needs_unix(f"`stele {command}`"))
        return Exit.ERROR
    if arguments and arguments[0] in COMMANDS:
        import_frozen(f"stele.cli.{COMMANDS[arguments[0]][0].partition(':')[0]}")
    return run(arguments)


def main() -> None:
    """Entry point of the console script."""
    run_process(_import_and_run)


if __name__ == "__main__":
    main()
