"""The directory in which commands and local ledgers remember what they have seen."""

from __future__ import annotations

import os
from pathlib import Path

from stele.common.local_paths import Refusal, local_path


def state_directory(refusal: Refusal) -> Path:
    """$STELE_STATE_DIR, or a folder in the user's state directory as XDG Base Directory 0.8 names it.

    Raises `refusal` if $STELE_STATE_DIR is a URL.
    """
    own, base = os.environ.get("STELE_STATE_DIR", ""), os.environ.get("XDG_STATE_HOME", "")
    if own:
        return Path(local_path(own, refusal, "set STELE_STATE_DIR to a local folder"))
    if os.path.isabs(base):
        return Path(base) / "stele"
    try:
        home = Path.home()
    except RuntimeError:  # No HOME and no such user, as in some containers, where HOME is then /.
        home = Path("/")
    return home / ".local" / "state" / "stele"
