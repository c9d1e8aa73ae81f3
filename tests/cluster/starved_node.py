"""`steled` with small memtables. SIGUSR1 takes away its threads for compactions, and SIGUSR2 returns one."""

import signal

from rocksdict import Env

from node.cli.main import main
from storage import limits

if __name__ == "__main__":
    limits.WRITE_BUFFER_SIZE_BYTES = limits.RAFT_WRITE_BUFFER_SIZE_BYTES = 64 << 10
    signal.signal(signal.SIGUSR1, lambda *_: Env().set_low_priority_background_threads(0))
    signal.signal(signal.SIGUSR2, lambda *_: Env().set_low_priority_background_threads(1))
    main()
