"""The limit of open files, and how many of them client connections may use."""

from __future__ import annotations

import os
import resource
from pathlib import Path

from node.config import ConfigInvalid

CONNECTIONS_MAX = 2_048
"""Open client connections. Beyond this, a new connection replaces an idle or a slow one, or is refused."""

CONNECTIONS_MIN = 128
OPEN_FILES_WANTED = 65_536
OPEN_FILES_RESERVED = 512
"""File descriptors that client connections cannot use.

They are for the database (storage.limits.OPEN_FILES_MIN), a snapshot, and connections to peers. The database
gets more if the process's open-file limit leaves some over after the maximum of client connections.
"""

_MACOS_OPEN_MAX = 10_240
_OPEN = Path("/proc/self/fd")


def prepare_open_files() -> int:
    """Raise this process's soft limit of open files, and return it.

    Raises ConfigInvalid when the hard limit is too low for a node.
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES_WANTED
    limit = wanted if hard == resource.RLIM_INFINITY else min(hard, wanted)
    least = OPEN_FILES_RESERVED + CONNECTIONS_MIN
    if limit < least:
        raise ConfigInvalid(
            f"open files: this process may open {limit}, and a node needs {least} or more; raise the hard "
            "limit (LimitNOFILE= of the systemd unit, ulimit -Hn)"
        )
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    except ValueError:  # macOS may allow less than its hard limit says.
        limit = min(limit, _MACOS_OPEN_MAX)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit


def connections_max() -> int:
    """How many clients may be connected.

    It is half of the unreserved files, because each request may need a connection to the leader.
    """
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return CONNECTIONS_MAX
    return max(1, min(CONNECTIONS_MAX, (limit - OPEN_FILES_RESERVED) // 2))


def free_open_files() -> int:
    """How many more files this process may open; without /proc, its limit.

    Raises OSError if there are none.
    """
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return limit - len(os.listdir(_OPEN)) if _OPEN.is_dir() else limit
