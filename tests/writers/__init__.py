import pytest

pytest.register_assert_rewrite("tests.writers.site", "tests.writers.table")
