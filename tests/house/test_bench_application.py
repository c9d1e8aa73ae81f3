"""The rows and arguments of `bench application` and `bench growth`."""

import pytest

from bench import application
from bench.__main__ import growth_command
from bench.connection import BenchmarkError


@pytest.mark.parametrize(
    ("results", "cells"),
    [
        ([[500, 700]], "600 (500 to 700)"),
        ([[500, 700], [1_300, 1_100]], "600 (500 to 700) | 1,200 (1,100 to 1,300) | 0.50"),
        ([[1], [0]], "1 (1 to 1) | 0 (0 to 0) | "),
    ],
)
def test_a_row_divides_this_build_by_the_other(results, cells):
    assert application.line("case", results) == f"| case | {cells} |"


@pytest.mark.parametrize("documents", [(), (1_000, 0), (10**9,)])
def test_growth_refuses_sizes_out_of_range(documents):
    with pytest.raises(BenchmarkError, match="--documents"):
        growth_command(documents=documents)
