"""The command `steled serve`."""

from __future__ import annotations

import os

import uvloop
from cyclopts import App

from consensus.errors import CredentialsInvalid, CredentialsOutOfDate, LogCorrupt
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.settings import SOURCES, ConfigFile
from node.config import Config
from node.fatal import ending_of
from node.trust.keys.signing_keys import SigningKeyInvalid
from storage.errors import FormatUnknown, OwnedByOther, RestoreUnfinished, StorageError

serve_app = App(name="serve", config=SOURCES)


@serve_app.default
def serve(settings: Config, *, config: ConfigFile = None) -> int:
    """Run one node of a cluster until SIGTERM or SIGINT.

    A setting on the command line overrides the environment (STELED_ and its name in capitals), which
    overrides the file.
    """
    os.umask(os.umask(0o077) | 0o007)  # Other users must not read copies of the database.
    # Most of the program, which help does not need.
    from node.app import StartFailed, run

    try:
        uvloop.run(run(settings))
    except CredentialsOutOfDate as error:
        return fail(f"{error}; renew it, or correct the clock", EXIT_FAILED)
    except (SigningKeyInvalid, CredentialsInvalid, FormatUnknown, OwnedByOther, RestoreUnfinished) as error:
        return fail(str(error), EXIT_USAGE)
    except (StartFailed, StorageError, LogCorrupt) as error:
        ending = ending_of(error, settings.data_dir)
        if ending.cure is None:
            return fail(str(error), EXIT_FAILED)
        return fail(f"{error}; {ending.cure}", ending.exit_code)
    return EXIT_OK
