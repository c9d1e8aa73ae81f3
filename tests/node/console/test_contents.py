"""How documents are shown and compared."""

from __future__ import annotations

import msgspec
import pytest

from node import limits
from node.console import contents
from node.console.contents import compare, laid_out, preview


def raw(text: str) -> msgspec.Raw:
    return msgspec.Raw(text.encode())


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ('{"a":1,"b":2}', '{"a":1,"c":3}', [("b", "2", None), ("c", None, "3")]),
        ('{"a":{"b":1}}', '{"a":{"b":true}}', [("a.b", "1", "true")]),
        ('{"a":[1,2]}', '{"a":[0,1,2]}', [("a[0]", None, "0")]),
        ('{"a":[{"b":1},2]}', '{"a":[{"b":3},2]}', [("a[0].b", "1", "3")]),
        ('{"a":[1,1]}', '{"a":[1]}', [("a[1]", "1", None)]),
        ('{"a":null}', '{"a":{}}', [("a", "null", "{}")]),
        ('{"a":1}', '{"a":1}', []),
    ],
)
def test_differences_are_named_by_their_place(
    before: str, after: str, expected: list[tuple[str, str | None, str | None]]
) -> None:
    changes = compare(raw(before), raw(after))
    assert changes is not None
    assert [tuple(each) for each in changes.listed] == expected
    assert not changes.more


def test_only_so_many_differences_are_listed() -> None:
    many = msgspec.json.encode({str(n): n for n in range(contents.CONSOLE_CHANGES_MAX + 1)})
    changes = compare(raw("{}"), msgspec.Raw(many))
    assert changes is not None
    assert len(changes.listed) == contents.CONSOLE_CHANGES_MAX
    assert changes.more


def test_large_documents_are_cut_short_and_not_compared() -> None:
    large = raw('{"a":"%s"}' % ("é" * contents.CONSOLE_SHOWN_SIZE_BYTES_MAX))
    shown = laid_out(large)
    assert not shown.whole
    assert len(shown.text.encode()) <= contents.CONSOLE_SHOWN_SIZE_BYTES_MAX
    assert compare(raw("{}"), large) is None
    assert preview(large).text == '{"a":"' + "é" * (limits.CONSOLE_PREVIEW_CHARACTERS - 6)
    assert preview(raw("{}")) == ("{}", True)
