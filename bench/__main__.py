"""Measure Stele on this machine. Without a subject, it runs `peers`."""

import asyncio
import sys

from cyclopts import App

from bench.common.connection import BenchmarkError
from stele.client import SteleError

SUBJECTS = (
    "writes",
    "transfers",
    "queries",
    "migrations",
    "proofs",
    "scans",
    "size",
    "maintenance",
    "recovery",
    "integrations",
    "applications",
    "peers",
    "soak",
)

app = App(name="python -m bench", help=__doc__, version_flags=())
for _subject in SUBJECTS:
    app.command(f"bench.{_subject}.command:{_subject}", name=_subject)


def main() -> int:
    try:
        words = sys.argv[1:]
        if not words or (words[0].startswith("-") and words[0] not in app.help_flags):
            words.insert(0, "peers")
        if words[0] in app.help_flags:
            app.resolved_commands()  # The list has the summaries of only those subjects that are imported.
        app(words)
    except (BenchmarkError, SteleError, ExceptionGroup, OSError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    except ImportError as error:
        print(f"bench: {error}: run make setup", file=sys.stderr)
        return 1
    except (KeyboardInterrupt, asyncio.CancelledError):
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
