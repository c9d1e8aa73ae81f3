"""Changes of every member of valid receipts and responses."""

import json
import random
from functools import reduce
from operator import getitem

from tests.typescript.vectors.builders import REMOVED, changed
from tests.typescript.vectors.judge import REFUSED
from tests.verify.claims import mutated, places


def of_every_member(vector):
    """Each member altered, and removed. A removal, or another question, may leave a true statement."""
    members = json.loads(vector.inputs["text"])
    for path in places(members):
        if vector.check == "answer" and path in (("receipt",), ("kind",)):
            continue  # They select the verifier, and everything else is signed.
        expected = REFUSED if path[0] in ("proof", "block") or vector.check != "receipt" else None
        altered = changed(members, path, _other(reduce(getitem, path, members)))
        yield _with(vector, f"{path} altered", expected, altered)
        yield _with(vector, f"{path} removed", None, changed(members, path, REMOVED))


def at_random(vectors, count, seed):
    """Changes of types and encodings, and members taken from other vectors."""
    draw = random.Random(seed)
    for _ in range(count):
        vector, donor = draw.sample(vectors, 2)
        members = json.loads(vector.inputs["text"])
        path = draw.choice(list(places(members)))
        yield _with(
            vector, f"{path} mutated", None, mutated(members, path, draw, json.loads(donor.inputs["text"]))
        )


def _with(vector, what, expected, members):
    inputs = vector.inputs | {"text": json.dumps(members)}
    return vector._replace(name=f"{vector.name}: {what}", expected=expected, inputs=inputs)


def _other(value):
    match value:
        case str():
            middle = len(value) // 2
            return value[:middle] + ("1" if value[middle:].startswith("0") else "0") + value[middle + 1 :]
        case dict():
            return value | {"more": 1}
        case list():
            return value + (value[-1:] or [0])
        case _:
            return (value or 0) + 1
