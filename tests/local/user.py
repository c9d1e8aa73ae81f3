"""A program that opens a folder, and obeys one line of standard input at a time."""

import os
import sys

import stele
from stele.client import FolderUnusable, OutcomeUnknown


def put(ledger, keys):
    for key in keys:
        try:
            ledger.put("fees", key, {"key": key})
        except (FolderUnusable, OutcomeUnknown):
            key = "refused"
        os.write(1, f"{key}\n".encode())


with stele.open(sys.argv[1], timeout_s=120) as ledger:
    ledger.create_table("fees")
    os.write(1, b"open\n")
    for line in sys.stdin:
        action, *keys = line.split()
        if action == "put":
            put(ledger, keys)
        elif (child := os.fork()) == 0:
            put(ledger, keys[::2])
            ledger.close()
            os._exit(0)
        else:
            put(ledger, keys[1::2])
            os.waitpid(child, 0)
