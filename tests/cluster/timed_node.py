"""`steled` with the wall clock that STELE_CLOCK names, in a fork of a process that has loaded the shim."""

import ctypes

from node.cli.main import main
from node.upkeep import retention_expiry

if __name__ == "__main__":
    ctypes.CDLL(None).stele_map_clock()
    # Setting the wall clock does not shorten the pause between searches for expired contents.
    retention_expiry.EXPIRY_INTERVAL_S = 0.5
    main()
