import pytest

from stele.backup import follow
from tests.archive.archiving import Site


@pytest.fixture(scope="package", autouse=True)
def quick_pace():
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(follow, "POLL_S", 0.03)
        patches.setattr(follow, "_RETRY_S_MIN", 0.02)
        patches.setattr(follow, "_RETRY_S_MAX", 0.05)
        patches.setattr(follow, "_BASE_RETRY_S_MIN", 0.1)
        yield


@pytest.fixture
def new_site(tmp_path):
    made = []

    def new(**settings):
        (folder := tmp_path / f"site{len(made)}").mkdir()
        made.append(Site(folder, **settings))
        return made[-1]

    yield new
    for each in made:
        each.stop()


@pytest.fixture
def site(new_site):
    return new_site()
