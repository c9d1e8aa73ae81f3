"""`steled token`: creates an API token with all permissions."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from node.access.admin_token import make_admin_token
from node.access.roles import PRINCIPAL, PRINCIPAL_RULE, RESERVED
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.cli.settings import SOURCES, ConfigFile
from node.config import Config
from node.own_node import NotDone
from node.trust.keys.key_rotation import KeyRotationFailed
from node.trust.keys.signing_keys import SigningKeyInvalid
from stele.common.errors import InputError
from stele.common.files import check_writable, token_in, write_private
from stele.hardware import HardwareKeyError

token_app = App(name="token", config=SOURCES)

_DAY_US = 86_400_000_000
_DAYS_MAX = 36_500


@token_app.default
def token(
    settings: Config,
    *,
    config: ConfigFile = None,
    principal: str = "admin",
    days: int = 365,
    file: Annotated[Path | None, Parameter(name=["--output", "-o"])] = None,
) -> int:
    """Create an API token with all permissions: the first one, or a replacement.

    Run it on the host of a running node, as a user who can read log_key_file.

    Parameters
    ----------
    principal
        The principal of the token, which gets the role admin on the cluster.
    days
        Days until it expires.
    file
        File for the token, readable only by its owner. Default: standard output.
    """
    if not PRINCIPAL.fullmatch(principal) or principal in RESERVED:
        return fail(f"--principal: a principal is {PRINCIPAL_RULE}", EXIT_USAGE)
    if not 1 <= days <= _DAYS_MAX:
        return fail(f"--days: must be 1 to {_DAYS_MAX}, got {days}", EXIT_USAGE)
    try:
        if file is not None:
            token_in(file)
            check_writable(file)
        made = make_admin_token(settings, principal, time.time_ns() // 1000 + days * _DAY_US)
        if file is not None:
            write_private(file, f"{made}\n".encode())
            return EXIT_OK
    except (NotDone, KeyRotationFailed, SigningKeyInvalid, HardwareKeyError, InputError, OSError) as error:
        return fail(str(error), EXIT_FAILED)
    sys.stdout.write(f"{made}\n")
    return EXIT_OK
