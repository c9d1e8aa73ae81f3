"""A ledger in a folder: how its users and its node find each other.

Invariants:

- A folder is its inode, not its path. Users keep it open, the node has it as its working directory, and the
  socket is named after it. So a renamed folder keeps its users, and a copy has a node of its own.
- The node holds an exclusive kernel lock on the folder. Only that holder creates or removes the socket.
- Each user holds a shared lock on the file `users` before it connects. The node removes its socket under an
  exclusive lock on that file, so a new user never reaches a node that is about to end.
- The identity file appears only after the store is complete. A folder with it never begins empty.

If a file in the folder named a port or a socket, a program that opened a copy of the folder would write into
the original ledger. The socket is outside the folder, because its path may have only about 100 bytes, and
programs that copy folders fail on sockets. Kernel locks count the users, because the system reuses process
ids.
"""

import os
import re

is_folders_cluster = re.compile("local-[0-9a-f]{12}").fullmatch


def new_cluster_name() -> str:
    """The name that stands for the cluster in a new folder's checkpoints."""
    return f"local-{os.urandom(6).hex()}"
