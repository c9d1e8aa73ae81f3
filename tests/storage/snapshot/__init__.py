import pytest

from storage.errors import RulesViolated


def refused_for(code, naming=None):
    """Expect a snapshot to be refused. `naming` is a word that tells checks with one code apart."""
    return pytest.raises(RulesViolated, match=naming, check=lambda error: error.code == code)
