"""Seeded alterations of the valid vectors."""

import re
from copy import deepcopy
from functools import cache
from random import Random

from stele.format.errors import CanonicalError
from tests.vectors.exports import make
from tests.vectors.exports.draft import CARS, CATALOGUE, Draft
from tests.verify.journal import at, to_line

VALUES = (None, True, False, 0, 1, -1, 1.5, 2**53 - 1, "", "1", [], [[]], {})
WORDS = (
    ("genesis", "tx", "seal", "erasure", "correction"),
    ("put", "delete"),
    ("active", "dropped"),
    (CARS, CATALOGUE, "cars@0", "cars@01", "cars@4", "boats@1", "cars"),
    (*map(at, range(10)), "2027-02-30T00:00:00.000000Z", "2027-01-01T24:00:00.000000Z"),
)
INSERTIONS = (b"", b" ", b"\n", b"\r", b"\x0c", b"\0", b"\xff", b"\\", b"-", b"0", b"=", b"\\ud800")
DRAWS_MAX = 100


def altered(seed):
    """An altered export and the name of its policy. Half of the seeds give new hashes and signatures."""
    random = Random(seed)
    vector = random.choice(_originals())
    alter = _resigned if seed % 2 else random.choice((_byte, _token, _member, _line, _checkpoint))
    original = bytes(vector.export)
    for _ in range(DRAWS_MAX):
        if (data := alter(deepcopy(vector.export), random)) not in (None, original):
            return data, vector.policy
    raise AssertionError(f"seed {seed} alters nothing")


@cache
def _originals():
    return [each for each in make.valid() if isinstance(each.export, Draft)]


@cache
def _known_members():
    """The members of all vectors, by the name of their object."""
    found = {}
    for vector in _originals():
        for name, parent, key in _places(vector.export.lines()):
            found.setdefault(name, {})[key] = parent[key]
    return found


def _places(parent, name=""):
    """Each value of a tree, as its parent's name, its parent and its key."""
    for key, value in parent.items() if isinstance(parent, dict) else enumerate(parent):
        yield name, parent, key
        if isinstance(value, dict | list) and name != "data":
            yield from _places(value, key if isinstance(key, str) else f"{name}[]")


def _change(tree, random):
    # Draw the kind of place first, or the many headers would get nearly all changes.
    kinds = {}
    for name, parent, key in _places(tree):
        kinds.setdefault((name, key if isinstance(key, str) else None), []).append((name, parent, key))
    name, parent, key = random.choice(random.choice([*kinds.values()]))
    match random.choice(("remove", "add", "retype", "nudge", "nudge", "nudge")):
        case "remove":
            del parent[key]
        case "add" if isinstance(parent, list):
            parent.insert(key, deepcopy(random.choice(parent)))
        case "add":
            absent = [each for each in _known_members()[name].items() if each[0] not in parent]
            parent.update([deepcopy(random.choice([*absent, ("unknown", 1)]))])
        case "retype":
            parent[key] = deepcopy(random.choice(VALUES))
        case "nudge":
            parent[key] = _similar(parent[key], random)


def _similar(value, random):
    if value is ...:
        return make.OTHER_HASH
    if value is None or isinstance(value, int):
        return (value or 0) + random.choice((-1, 1, 2))
    if not isinstance(value, str):
        return value[::-1] if isinstance(value, list) else value
    for words in WORDS:
        if value in words and random.random() < 0.8:
            return random.choice(words)
    return random.choice(
        ("", value.upper(), value[:-1], value + "\n", "a" + value[1:], value.replace("1", "\u0661"))
    )


def _resigned(draft, random):
    _change(draft.blocks, random)
    try:
        return bytes(draft)
    except (AttributeError, KeyError, TypeError, ValueError, OverflowError, CanonicalError):
        return None  # The changed blocks have no defined hashes. `_member` makes such changes.


def _member(draft, random):
    lines = draft.lines()
    _change(lines, random)
    return b"".join(map(to_line, lines))


def _byte(draft, random):
    data = bytes(draft)
    place = random.randrange(len(data))
    flipped = bytes([data[place] ^ 1 << random.randrange(8)])
    new = random.choice((flipped, random.choice(INSERTIONS)))
    return data[:place] + new + data[place + random.randrange(2) :]


def _token(draft, random):
    """Change the text so that a lenient parser gives the same value."""
    data = bytes(draft)
    member = random.choice([*re.finditer(rb'("\w+":)(\d+)(?=[,}])', data)])
    forms = (rb"\1\2,\1\2", rb"\1null,\1\2", rb"\1\2.0", rb"\1\2e0", rb"\1-\2", rb"\1\2.00000000000000000001")
    return data[: member.start()] + member.expand(random.choice(forms)) + data[member.end() :]


def _line(draft, random):
    lines = bytes(draft).splitlines(keepends=True)
    first, second = random.sample(range(len(lines)), 2)
    match random.choice(("remove", "repeat", "swap", "truncate", "join")):
        case "remove":
            del lines[first]
        case "repeat":
            lines.insert(second + 1, lines[first])
        case "swap":
            lines[first], lines[second] = lines[second], lines[first]
        case "truncate":
            del lines[first:]
        case "join":
            lines[first] = lines[first].replace(b"\n", b"\r")
    return b"".join(lines)


def _checkpoint(draft, random):
    note = make.note_of(draft) or "a\nb\n"
    changed = random.choice((_byte, _line))(note.encode(), random)
    return bytes(draft.set("head.checkpoint", changed.decode(errors="replace")))
