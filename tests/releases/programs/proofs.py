"""Check and open the data directories in the arguments, and print their roots and proofs.

Standard input has the keys to prove.
"""

import json
import sys
from contextlib import closing
from pathlib import Path

from storage.check import fsck
from storage.store import Store


def proofs_of(store, wanted):
    return [repr(store.sealed("sample")), *(repr(store.state_proof("sample", "cars", key)) for key in wanted)]


def checked_proofs(path, wanted):
    assert fsck.check(path).findings == [], path
    with closing(Store.open(path)) as store:
        return proofs_of(store, wanted)


if __name__ == "__main__":
    given = sys.stdin.read().split()
    print(json.dumps([checked_proofs(Path(each), given) for each in sys.argv[1:]]))
