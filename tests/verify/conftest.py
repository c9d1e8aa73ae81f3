"""Every test that replays a journal runs twice: in memory, and with every page spilled."""

import pytest

from stele.journal.spilled_store import BUDGET_VARIABLE, spilled_store
from stele.verify import chain


def pytest_generate_tests(metafunc):
    is_replay = {"Chain", "verify_export", "ExportVerifier"} & vars(metafunc.module).keys()
    if is_replay:
        metafunc.parametrize(
            "spilling", [False, True], ids=["memory", "spilled"], indirect=True, scope="module"
        )


@pytest.fixture(autouse=True, scope="module")
def spilling(request):
    with pytest.MonkeyPatch.context() as patch:
        if getattr(request, "param", False):
            patch.setenv(BUDGET_VARIABLE, "0")
            patch.setattr(chain, "Store", spilled_store)
        yield
