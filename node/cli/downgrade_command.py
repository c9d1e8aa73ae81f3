"""The command `steled downgrade`."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from node import limits
from node.cli.checking import show_progress
from node.cli.exits import EXIT_OK, EXIT_USAGE, fail
from node.fatal import ending_of
from node.upkeep.restored import note_unstarted
from storage import downgrade as storage_downgrade
from storage.errors import FormatUnknown, NotAStore, OwnedByOther, RestoreUnfinished, StorageError, StoreInUse


def downgrade(directory: Path, /) -> int:
    """Convert the data of a stopped node to the format of release 0.6.0, with all writes.

    Afterwards, start the node with 0.6.0; this release would convert the data back. The command needs 100
    to 150 free bytes for each document, and up to 1.1 GiB more. It can be repeated after an interruption.
    Exits with 0 if 0.6.0 can open the data, 2 if the directory cannot be used, 70 if it is damaged, 74 if the
    disk is full or fails.

    Parameters
    ----------
    directory
        The node's data directory, or the folder of a local ledger that no program has open.
    """
    os.umask(os.umask(0o077) | 0o007)  # Other users must not read the database.
    try:
        note_unstarted(directory)
        with show_progress() as show:
            was_newer = storage_downgrade.downgrade(directory, lambda *counts: show("documents", *counts))
    except KeyboardInterrupt:
        sys.stderr.write("interrupted; repeat the command before you start release 0.6.0\n")
        raise
    except StoreInUse as error:
        return fail(f"{error}; stop the node first", EXIT_USAGE)
    except (FormatUnknown, NotAStore, OwnedByOther, RestoreUnfinished, PermissionError) as error:
        return fail(str(error), EXIT_USAGE)
    except (StorageError, OSError) as error:
        ending = ending_of(error, directory)
        if ending.exit_code == limits.DISK_EXIT_CODE:
            return fail(
                f"{error}; see that the disk works and has room, and repeat the command", ending.exit_code
            )
        return fail(f"{error}; {ending.cure}" if ending.cure else str(error), ending.exit_code)
    done = "now has the format of release 0.6.0" if was_newer else "has a format that release 0.6.0 opens"
    sys.stdout.write(f"{directory} {done}; start the node with that release\n")
    return EXIT_OK
