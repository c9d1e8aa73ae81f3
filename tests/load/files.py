"""Read files without a server."""

import json

import pytest

from stele.client.bulk.lines import chunks_of
from stele.client.bulk.target import BulkTarget
from stele.load import InputError, LoadOptions, Records
from stele.rules.declaration import Declaration, Field

AMOUNTS = Declaration((Field("DECIMAL", "amount", False, 18, 2),))


def saved(tmp_path, content, name="x.csv"):
    path = tmp_path / name
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


def loaded(path, declaration=None, held=(), **flags):
    """The documents that a load sends to such a table, and its notices."""
    notices = []
    records = Records(path, LoadOptions(**flags), warn=notices.append)
    records.follow(BulkTarget("t", declaration, held))
    text = b"".join(chunk.data for chunk in chunks_of(records))
    assert records.reasons == {}
    return [json.loads(line)["data"] for line in text.splitlines() if line], "\n".join(notices)


def amounts(path, **flags):
    """The amounts that a load sends to a table that declares them."""
    return [each.get("amount") for each in loaded(path, AMOUNTS, **flags)[0]]


def first_line(path, declaration=None, held=(), **flags):
    """Raises if the file is refused before any of it is sent."""
    records = Records(path, LoadOptions(**flags), warn=lambda _: None)
    records.follow(BulkTarget("t", declaration, held))
    return next(iter(records))


def refusal(path, declaration=None, held=(), **flags):
    """The message with which the file is refused before any of it is sent."""
    with pytest.raises(InputError) as raised:
        first_line(path, declaration, held, **flags)
    return str(raised.value)
