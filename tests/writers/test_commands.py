"""Each command of the table under each mishap. Exit code 0 means whole, and the last good output survives."""

import itertools
import shutil
from contextlib import ExitStack

import pytest

from node.cli import main as steled
from stele.cli import main as stele
from stele.client import BlockingClient
from tests.node.served import ServedNode
from tests.node.trust.test_timestamping import Authority
from tests.period.conftest import serve_dated
from tests.writers.site import Site
from tests.writers.steps import DIE, FILL_DISK
from tests.writers.table import NOT_RUN, ROWS, WRITE_NO_FILE

dated = pytest.fixture(serve_dated, scope="module")

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]


def each_row(*also_quick):
    quick = {*also_quick, *(name for name, row in ROWS.items() if row.is_quick)}
    names = [name if name in quick else pytest.param(name, marks=pytest.mark.extended) for name in ROWS]
    return pytest.mark.parametrize("name", names)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("writers")
    with Authority(folder / "authority") as authority:
        settings = {
            "timestamp_url": authority.url,
            "timestamp_ca_file": authority.ca_file,
            "timestamp_interval_s": 1.0,
        }
        with ServedNode(folder, settings) as served:
            yield served
        authority.shutdown()


@pytest.fixture
def new_site(name, node, tmp_path, request):
    """Makes a site at which the command has succeeded once."""
    with BlockingClient(node.url) as client, ExitStack() as stack:

        def make():
            site = Site(ROWS[name], node, client, tmp_path, stack, request.getfixturevalue)
            site.advance()
            site.succeed()
            return site

        yield make


def held_runs(site, **variables):
    """A run that is held at each of the first eight steps, and then at every fifth. Each is repeated."""
    for step in itertools.chain(range(1, 8), itertools.count(8, 5)):
        site.advance()
        run = site.start(step, **variables)
        if not run.is_held:
            assert step > 1, run.finish()
            done = run.finish()
            site.judge(done)
            assert done.code or site.leftovers() == []
            return
        yield run
        site.succeed()


def commands_of(app, path):
    names = [each for each in app if not each.startswith("-")]
    own = [path] if app.default_command and " " in path else []
    return own + [each for name in names for each in commands_of(app[name], f"{path} {name}")]


def test_every_command_is_in_the_table():
    others = [f"{group} {each}" for group, names in WRITE_NO_FILE.items() for each in names.split()]
    listed = [*{row.command for row in ROWS.values()}, *NOT_RUN, *others]
    assert sorted(listed) == sorted(
        commands_of(stele.build_app(), "stele") + commands_of(steled.app, "steled")
    )


@each_row("report")
def test_overtaken_by_a_second_run(new_site):
    site = new_site()
    for first in held_runs(site):
        second = site.start()
        results = [first.finish(), second.finish()]
        assert any(each.code == 0 for each in results), results
        for each in results:
            site.judge(each)


@each_row()
def test_overlapped_by_a_run_that_is_killed(new_site):
    site = new_site()
    for first in held_runs(site):
        second = site.start(step=1)
        first.go_on()
        second.finish(DIE)
        site.judge(first.finish())


@each_row("download", "webhook")
def test_killed_and_repeated(new_site):
    site = new_site()
    for run in held_runs(site):
        killed = run.finish(DIE)
        if not site.row.renames_several or site.inodes() == run.inodes_before:
            site.judge(killed)


@each_row()
def test_disk_fills_up(new_site):
    site = new_site()
    is_retrying = site.row.command.startswith("stele sink")
    for run in held_runs(site, **({"STELE_TIMEOUT_S": "2"} if is_retrying else {})):
        if site.bucket:
            site.bucket.is_full = True
            site.judge(run.finish())
            site.bucket.is_full = False
        else:
            site.judge(run.finish(FILL_DISK))


@each_row("delta")
def test_output_is_replaced_by_an_older_copy(new_site):
    """The whole folder goes back in time, and then each of its entries alone."""
    for number in itertools.count():
        site = new_site()
        older = shutil.copytree(site.out, site.home / "older")
        entries = sorted(each.name for each in older.iterdir())
        parts = [".", *entries] if len(entries) > 1 and not site.row.creates else ["."]
        site.advance()
        site.succeed()
        source, target = older / parts[number], site.out / parts[number]
        if not site.row.creates:
            put_back(source, target)
        site.advance()
        if site.row.creates:
            put_back(source, target)
        done = site.start().finish()
        if done.code == 0:
            site.judge(done)
        else:
            assert done.err
        if number == len(parts) - 1:
            return


def put_back(source, target):
    if source.is_dir():
        shutil.rmtree(target)
    source.replace(target)


@pytest.mark.parametrize("name", ["upload"])
def test_a_file_that_grows_is_refused(new_site):
    site = new_site()
    site.advance()
    source = site.home / "source"
    content = source.read_bytes()
    source.write_bytes(content[:60_000])
    run = site.start(step=1)
    assert run.is_held
    with source.open("ab") as file:
        file.write(content[60_000:])
    assert run.finish().code == 1
    site.succeed()


@pytest.mark.parametrize("name", ["erasure-list"])
def test_a_slow_run_does_not_drop_what_a_later_run_has_listed(new_site):
    site = new_site()
    first = site.start(step=1)
    site.advance()
    second = site.start()
    assert (first.finish().code, second.finish().code, site.row.read(site)) == (0, 0, 2)


@pytest.mark.parametrize("name", ["backup-bucket"])
@pytest.mark.parametrize("setting", ["disabled", pytest.param("etag", marks=pytest.mark.extended)])
def test_a_backup_needs_no_conditional_writes(new_site, setting):
    site = new_site()
    site.bucket.has_conditions = False
    site.variables["AWS_CONDITIONAL_PUT"] = setting
    site.advance()
    site.succeed()
