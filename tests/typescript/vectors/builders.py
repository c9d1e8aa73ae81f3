"""Makes vectors of test journals."""

import json
from functools import reduce
from hashlib import sha256
from operator import getitem

from stele.format import merkle
from stele.format.canonical import canonicalize
from tests.typescript.vectors.judge import Vector
from tests.verify.claims import ALL, REPLICAS
from tests.verify.journal import Journal, Write
from tests.verify.prover import Prover

CARS = "cars@1"
REMOVED = object()


def receipt(name, expected, members, policy=ALL, signers=()):
    text = members if isinstance(members, str) else json.dumps(members)
    return Vector(name, expected, "receipt", {"text": text, "policy": str(policy), "signers": signers})


def claim(prover, kind, key="k", table="cars", **members):
    """The receipt of an honest server. `members` is a version or a block, if the kind has one."""
    prove = getattr(prover, {"absence": "current", "as-of": "as_of"}.get(kind, kind))
    return prover.receipt(kind, prove(table, key, *members.values()), table=table, key=key, **members)


def block_claim(prover, seq):
    return prover.receipt("block", prover.block(seq), block=prover.journal.blocks[seq])


def changed(members, path, value):
    """A copy with another value at a path, which is a tuple, or names with dots."""
    *steps, last = path.split(".") if isinstance(path, str) else path
    result = json.loads(json.dumps(members))
    parent = reduce(getitem, steps, result)
    if value is REMOVED:
        del parent[last]
    else:
        parent[last] = value
    return result


def written(*documents, **entry):
    """A journal with these versions of the key "k", after the table has got the members in `entry`."""
    journal = Journal(replicas=REPLICAS)
    journal.create_table("cars")
    if entry:
        journal.append(
            [Write("$tables@0", "cars", {"name": "cars", "state": "active", "created_seq": 1} | entry)]
        )
    for each in documents:
        journal.append([Write(CARS, "k", each)])
    return journal


def rewrite_last(journal, header=(), info=(), leaf=()):
    """Changes members of the last block, and hashes it again."""
    block = journal.blocks[-1]
    block["info"].update(info)
    for each in block["revisions"]:
        each["leaf"].update(leaf)
    root = merkle.root_of_leaves(
        [merkle.leaf_hash(canonicalize(each["leaf"])) for each in block["revisions"]]
    )
    block["header"].update(
        header, info=sha256(canonicalize(block["info"])).hexdigest(), revision_root=root.hex()
    )
    journal.headers[-1] = canonicalize(block["header"])
    return journal


def sealed(journal):
    journal.seal()
    return Prover(journal)


def growth_path(journal, old_size, new_size):
    leaves = [merkle.leaf_hash(each) for each in journal.headers]

    def read(level, index):
        return merkle.root_of_leaves(leaves[index << level : (index + 1) << level])

    return [each.hex() for each in merkle.consistency_proof(old_size, new_size, read)]
