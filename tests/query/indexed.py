"""A node in memory: it gives queries the documents of tables, by keys and indexes, in small pages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

import msgspec

from node.query import reading
from node.query.codec import CodecName, codec
from node.query.pages import ByKey, DocumentRead, Page, Scan, SurveyIndex, Wanted
from stele.query.plan.past import History, Past
from stele.query.syntax.schema import Index
from stele.query.syntax.schema import Table as Schema
from stele.rules.index_layout import Document, key_of, layout_of
from stele.rules.table import TableEntry
from storage.index.definition import surveyed
from storage.index.survey import Survey
from tests.query.readers import ReaderOf

PAGE_DOCUMENTS = 3


class Indexed:
    """`documents_read` counts them."""

    def __init__(
        self,
        tables: Mapping[str, Any],
        indexes: Mapping[str, Sequence[Index]],
        codec_name: CodecName = "json",
        declaration=None,
        is_surveyed=True,
    ) -> None:
        self._declaration = declaration
        self._is_surveyed = is_surveyed
        self._values = codec(codec_name)
        self._tables = {name: dict(sorted(documents.items())) for name, documents in tables.items()}
        self.indexes = indexes
        self.documents_read = 0
        self.request_size_bytes_max = 0
        self.sizes = {name: len(documents) for name, documents in tables.items()}
        """About how many documents each table has."""

        self.history: dict[str, list[tuple[str, Any]]] = {name: [] for name in tables}
        """Earlier revisions of each table."""

    @property
    def schemas(self) -> list[Schema]:
        return [
            Schema(
                TableEntry(name, "active", declaration=self._declaration),
                tuple(self.indexes.get(name, ())),
                documents=self.sizes[name],
            )
            for name in self._tables
        ]

    @property
    def tables(self) -> reading.Tables:
        return reading.Tables(self.schemas, ReaderOf(self._page), self._values)

    def revisions(self, past: Past) -> list[tuple[str, Any]]:
        """What a query sees of the past, as values."""
        if _of_revisions(past):
            return [(key, self._values.revision(found, {})) for key, found in self._past(past)]
        return [(key, self._values.document(found)) for key, found in self._past(past)]

    def _past(self, past: Past) -> list[tuple[str, bytes]]:
        now = list(self._tables[past.table].items())
        if isinstance(past, History):
            found = [*self.history[past.table], *now]
        else:
            found = now if past.moment is None else sorted(dict(self.history[past.table]).items())
        return [
            (key, _revision(key, each) if _of_revisions(past) else msgspec.json.encode(each))
            for key, each in found
        ]

    def _past_page(self, wanted: Wanted, past: Past) -> Page:
        found = list(enumerate(self._past(past)))
        if isinstance(wanted, ByKey):
            found = [each for each in found if each[1][0] == wanted.key]
        elif isinstance(past, History):
            found = found[int(wanted.after or 0) :]
        else:
            found = [
                each for each in found if each[1][0] > wanted.after and each[1][0].startswith(wanted.prefix)
            ]
        page = [each for _, each in found[:PAGE_DOCUMENTS]]
        if len(found) <= PAGE_DOCUMENTS:
            return Page(page)
        return Page(page, str(found[PAGE_DOCUMENTS][0]) if isinstance(past, History) else page[-1][0])

    def _page(self, wanted: Wanted) -> Page:
        size_bytes = len(msgspec.msgpack.encode(wanted))
        self.request_size_bytes_max = max(self.request_size_bytes_max, size_bytes)
        if not isinstance(wanted, DocumentRead | SurveyIndex):
            return Page([])
        if isinstance(wanted, ByKey | Scan) and wanted.past is not None:
            return self._past_page(wanted, wanted.past)
        documents = self._tables[wanted.table]
        if isinstance(wanted, ByKey):
            return self._answer([wanted.key] if wanted.key in documents else [], wanted)
        if isinstance(wanted, Scan):
            behind = (key for key in documents if key > wanted.after and key.startswith(wanted.prefix))
            keys = list(islice(behind, PAGE_DOCUMENTS))
            return self._answer(keys, wanted, after=keys[-1] if len(keys) == PAGE_DOCUMENTS else None)
        (index,) = (each for each in self.indexes[wanted.table] if each.name == wanted.index)
        if isinstance(wanted, SurveyIndex):
            survey, layout = Survey(len(index.fields)), layout_of(index.fields, self._declaration)
            for document in documents.values():
                surveyed(survey, layout, Document(msgspec.json.encode(document)))
            return Page([], contents=survey.contents if self._is_surveyed else None)
        entries = sorted(
            (key_of(index.fields, msgspec.json.encode(document), self._declaration) + key.encode(), key)
            for key, document in documents.items()
        )
        inside = [
            each for each in entries if wanted.low <= each[0] and (not wanted.high or each[0] < wanted.high)
        ]
        if wanted.descending:
            inside = [each for each in reversed(inside) if not wanted.place or each[0] < wanted.place]
        else:
            inside = [each for each in inside if each[0] > wanted.place]
        page = inside[:PAGE_DOCUMENTS]
        return self._answer(
            [key for _, key in page], wanted, place=page[-1][0] if len(page) == PAGE_DOCUMENTS else None
        )

    def _answer(
        self, keys: Sequence[str], wanted: Wanted, *, after: str | None = None, place: bytes | None = None
    ) -> Page:
        self.documents_read += len(keys)
        documents = self._tables[wanted.table]
        encoded = _revision if wanted.past is not None else lambda _, document: msgspec.json.encode(document)
        return Page([(key, encoded(key, documents[key])) for key in keys], after, place)


def _of_revisions(past: Past) -> bool:
    return isinstance(past, History) or past.committed


def _revision(key: str, document: Any) -> bytes:
    metadata = {"id": key, "version": 0, "txTime": "2026-12-24T00:00:00Z", "txId": ""}
    return msgspec.json.encode({"blockAddress": {}, "hash": "", "metadata": metadata, "data": document})
