import os

import pytest

from tests.typescript.package import install


@pytest.fixture(scope="session")
def installed(tmp_path_factory):
    """A folder outside the checkout in which the packed package is installed."""
    base = tmp_path_factory.getbasetemp()
    return install(base.parent if "PYTEST_XDIST_WORKER" in os.environ else base)
