"""The command `steled`."""

import signal
import sys
from importlib.util import find_spec
from pathlib import Path

from stele.common.system import IS_UNIX, needs_unix

if not IS_UNIX:
    sys.exit(f"steled: {needs_unix('the server')}")

# Operators send SIGHUP to reload files, which a node does by itself. systemd would not restart it.
# This module runs before the slow imports. Other commands must still end with their terminal.
if sys.argv[1:2] == ["serve"]:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)

# The server's packages have common names, which an application on PYTHONPATH may use too.
for _package, _part in (("storage", "statemap"), ("consensus", "raft")):
    _found = find_spec(_package)
    if _found and _found.origin and not Path(_found.origin).with_name(_part).exists():
        sys.exit(f"steled: {_found.origin} hides the server's package {_package!r}; take it off PYTHONPATH")
