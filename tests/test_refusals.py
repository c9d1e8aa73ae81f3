"""The check that each refusal of the verifier has a test."""

import ast
import inspect

import pytest

from stele.verify import shape
from stele.verify.errors import Malformed
from tests.refusals import refusing_lines, untriggered

SOURCE = """\
def check(value):
    _expect("first", 1, value)
    _expect("second", 2, value)
    if value == 3:
        raise Mismatch("third")
    if value == 4:
        raise altered_content(value)
    if value == 5:
        raise AssertionError("internal")
    raise
"""


def test_only_untriggered_refusals_are_named():
    assert list(untriggered(ast.parse(SOURCE), executed={1, 2, 3, 4, 5, 6}, refusing={2, 5})) == [
        (3, "check", "_expect('second', 2, value)"),
        (7, "check", "raise altered_content(value)"),
    ]


def test_a_call_of_a_helper_counts_only_if_it_refuses():
    with refusing_lines() as lines, pytest.raises(Malformed):  # noqa: PT012
        line = inspect.currentframe().f_lineno
        shape.check_time("2026-11-23T13:35:31.123456Z", "at")
        shape.check_time("noon", "at")
    assert lines[__file__] == {line + 2}
