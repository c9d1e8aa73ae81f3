"""Warn when a statement's paths miss data that documents store under another spelling.

For example, `a.b` does not read a field named "a.b". Pages are searched as bytes, and only possible matches
are decoded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise

from msgspec.json import decode

from node.query.pages import Between, DocumentRead, Page, Wanted
from stele.query.missed import UNPARSED, Names, dotted_warning, spellings_in, unparsed_warning
from stele.query.plan.past import History, Snapshot
from stele.query.values.names import fold


class MissedFieldCheck:
    """Warns, once per path, when documents store a queried field under another spelling.

    For example, the statement reads the nested field `a.b`, but a document has one field named "a.b".
    """

    def __init__(self, paths: Iterable[Names], warn: Callable[[str], None]) -> None:
        self._paths, self._warn = sorted(paths), warn
        self._reported: set[Names] = set()

    def examine(self, wanted: Wanted, page: Page) -> None:
        if not isinstance(wanted, DocumentRead | Between):
            return
        past, paths = wanted.past, self._paths
        of_revisions = isinstance(past, History) or (isinstance(past, Snapshot) and past.committed)
        if of_revisions:
            paths = [each[each[0] == "data" :] for each in paths if each[0] != "metadata"]
        signs = {each: [*_signs(each)] for each in paths if "." in ".".join(each)}
        if isinstance(past, History):  # Erasures search in this way.
            signs |= {(name,): [b'"%b":' % name.encode()] for name in UNPARSED if (name,) not in paths}
        if not signs:
            return
        text = b"".join([payload for _, payload in page.documents])
        for path in signs:
            found = [sign for sign in signs[path] if path not in self._reported and sign in text]
            suspects = (decode(each) for sign in found for _, each in page.documents if sign in each)
            documents = (each.get("data") if of_revisions else each for each in suspects)
            if found and (stored := _unnamed_spelling(documents, path, paths)):
                self._reported.add(path)
                self._warn(dotted_warning(path, stored) if path in paths else unparsed_warning(path[0]))


def _signs(path: Names) -> Iterator[bytes]:
    """Byte patterns that suggest a document spells `path` differently.

    For example, it has `{"a.b":1}` where the path expects `{"a":{"b":1}}`, or the reverse.
    """
    joined = [f"{left}.{right.partition('.')[0]}" for left, right in pairwise(path)]
    split = [part + '":{' for name in path for part in name.split(".")[:-1]]
    return map(str.encode, sorted({*joined, *split, *map(fold, joined + split)}))


def _unnamed_spelling(documents: Iterable[object], path: Names, named: Sequence[Names]) -> Names | None:
    known, dotted = {tuple(map(fold, each)) for each in named}, fold(".".join(path))
    spellings = (each for document in documents for each in spellings_in(document, dotted))
    return next((each for each in spellings if tuple(map(fold, each)) not in known), None)
