"""The command `steled`."""

import signal
import sys

# Operators send SIGHUP to reload files, which a node does by itself. systemd would not restart it.
# This module runs before the slow imports. Other commands must still end with their terminal.
if sys.argv[1:2] == ["serve"]:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
