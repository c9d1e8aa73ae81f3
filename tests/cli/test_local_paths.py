"""No URL becomes a local file or folder."""

import os
import re
from pathlib import Path
from typing import get_args
from unittest.mock import Mock

import pytest
from cyclopts import CoercionError, Token

import node.cli.main
import stele as package
from stele.audit.journal_copy import CopyDamaged, JournalCopy
from stele.backup.repository import Repository, RepositoryFailed
from stele.backup.restore import NotWritten, restore
from stele.cli.main import build_app
from stele.cli.offline.main import main as verify_offline
from stele.cli.process.argument_checks import check_values
from stele.client import BlockingClient, CheckpointFile, FolderUnusable, Invalid
from stele.client.transport.local import endpoint_of
from stele.common.errors import InputError, UsageError
from stele.common.local_paths import local_path
from stele.common.place import Place
from stele.encryption import Identities, KeyInvalid
from stele.journal import VerifiedExport, export_journal
from stele.load import Records
from stele.local.backup import back_up
from stele.sink.delta.folders import folder_at
from stele.sink.position_file import PositionFile

URL = "s3://bucket/folder"
REFUSAL = "is a URL"

NOT_ONLY_PATHS = {
    # These also take URLs.
    *("checkpoints", "digests", "export_to", "exports", "location", "place"),
    # These take a text, or a file to read.
    *("data", "hold", "id", "recipient", "statement"),
    # Only their help mentions a file.
    *("date_format", "delimiter", "encoding", "key", "listen", "name", "survivor", "uri", "verifier_key"),
}


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    folder = tmp_path / "here"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


@pytest.mark.parametrize("kind", [str, Path])
@pytest.mark.parametrize(
    "url",
    [URL, "S3://b", " gs://b", "s4://b", "file:///srv/b", "stele://:SECRET@host/b", "jdbc:pg://h", "s3:\\b"],
)
def test_a_url_is_refused_without_its_secrets(url, kind):
    with pytest.raises(UsageError) as refusal:
        local_path(kind(url))
    assert "SECRET" not in str(refusal.value)


@pytest.mark.parametrize(
    "path", ["C:/x", "C://x", "c:\\x", "-", "", "a:b", "12:00/x", "run-12:00:/x", "a/s3://b", "/s3://b"]
)
def test_other_paths_stay_as_they_are(path):
    assert local_path(path) == path


def arguments_of(app, names=()):
    """Each argument of each command, with the command's name and all its arguments."""
    if app.default_command:
        arguments = app.assemble_argument_collection(parse_docstring=True)
        yield from ((names, arguments, each) for each in arguments if each.parse and not each.children)
    for name in app:
        if not name.startswith("-"):
            yield from arguments_of(app[name], (*names, name))


@pytest.mark.parametrize("build", [build_app, node.cli.main.build_app], ids=["stele", "steled"])
def test_every_path_of_every_command_refuses_a_url(build):
    refusing, accepting = 0, set()
    for names, arguments, argument in arguments_of(build()):
        kinds, name = {argument.hint, *get_args(argument.hint)}, argument.field_info.name
        mentions_path = re.search(r"(?i)\b(files?|folder|directory)\b", f"{name} {argument.parameter.help}")
        if Path in kinds or (str in kinds and mentions_path and name not in NOT_ONLY_PATHS):
            argument.tokens = [Token(value=URL)]
            try:
                check_values(None, names, arguments)
                accepting.add((*names, name))
            except CoercionError:
                refusing += 1
            argument.tokens = []
    assert refusing
    assert not accepting


@pytest.mark.parametrize(
    "command",
    [
        f"audit deeds --copy {URL}",
        f"backup restore backups {URL}",
        f"ledger create books --local {URL}",
        f"export deeds -o {URL}",
        f"verify --file {URL}",
        f"erasure export deeds --list-file {URL}",
    ],
)
def test_a_command_refuses_a_url(command, alone):
    done = alone(*command.split())
    assert (done.code, REFUSAL in done.err, os.listdir()) == (2, True, [])


@pytest.mark.parametrize("variable", ["STELE_LOCAL", "STELE_STATE_DIR", "STELE_POLICY"])
def test_a_variable_refuses_a_url(variable, stele, ledger, monkeypatch):
    monkeypatch.setenv(variable, URL)
    if variable == "STELE_LOCAL":
        monkeypatch.delenv("STELE_ENDPOINTS")
    done = stele("document", "get", ledger, "t", "k")
    assert done.code in (1, 2)
    assert (REFUSAL in done.err, variable in done.err, os.listdir()) == (True, True, [])


@pytest.mark.parametrize("source", ["flag", "variable", "file"])
def test_a_setting_of_a_node_refuses_a_url(source, tmp_path, monkeypatch, capsys):
    settings = tmp_path / "node.toml"
    settings.write_text(f'data_dir = "{URL}"')
    if source == "variable":
        monkeypatch.setenv("STELED_DATA_DIR", URL)
    options = {"flag": ["--data-dir", URL], "variable": [], "file": ["--config", str(settings)]}
    with pytest.raises(SystemExit, match="2"):
        node.cli.main.main(["serve", *options[source]])
    assert REFUSAL in capsys.readouterr().err


@pytest.mark.parametrize(
    "options",
    [f"{URL} --policy p", f"r --policy {URL}"]
    + [f"r --policy p --{name} {URL}" for name in ("attachment", "timestamp-ca-file", "csv")],
)
def test_the_offline_verifier_refuses_a_url(options, capsys):
    assert verify_offline(options.split()) == 2
    assert REFUSAL in capsys.readouterr().err


@pytest.mark.parametrize("opening", [package.open, package.open_async])
@pytest.mark.parametrize("url", ["https://127.0.0.1:7400", "file:///srv/books", Path(URL)])
def test_open_names_the_client_for_a_url(url, opening):
    with pytest.raises(FolderUnusable, match="BlockingClient"):
        opening(url)
    assert not os.listdir()


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (CheckpointFile, Invalid),
        (PositionFile, Invalid),
        (lambda path: JournalCopy(path, Mock()), CopyDamaged),
        (lambda path: restore(Mock(), Mock(), path, print), NotWritten),
        (lambda path: export_journal(Mock(), path), InputError),
        (lambda path: VerifiedExport(path, None), InputError),
        (lambda path: list(Records(path)), InputError),
        (lambda path: Identities.read([path]), KeyInvalid),
    ],
)
def test_a_function_refuses_a_url(call, error):
    with pytest.raises(error, match=REFUSAL):
        call(Path(URL))
    assert not os.listdir()


def test_a_ledger_refuses_a_url_for_a_file(ledger):
    with BlockingClient(os.environ["STELE_ENDPOINTS"]) as client:
        opened = client.ledger(ledger)
        opened.attach("t", "k", b"content", name="a", data={})
        for call in (
            lambda: opened.apply_schema(URL),
            lambda: opened.attach("t", "k", URL),
            lambda: opened.download("t", "k", "a", URL),
        ):
            with pytest.raises(Invalid, match=REFUSAL):
                call()


@pytest.mark.parametrize("place", ["azure//b", "s3//b", "run-12:00:/b"])
def test_a_folder_that_only_resembles_a_store_is_created(place):
    Repository(place, create=True)
    assert os.path.isdir(place)


def test_a_new_file_may_lie_in_a_folder_whose_name_ends_in_a_colon():
    os.mkdir("logs:")
    assert local_path("logs:/new") == os.path.abspath("logs:/new")
    with pytest.raises(UsageError):
        local_path("logs://new")


def test_a_path_may_hold_bytes():
    Path("a").touch()
    assert [*map(local_path, os.scandir(b"."))] == ["./a"]


@pytest.mark.parametrize("place", ["s3:/b/x", "S3:/b", "s3:b", "gcs:/b", "gcs://b", "file:/b", "://b"])
@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda place: Repository(place, create=True), RepositoryFailed),
        (lambda place: back_up(Path("/books"), place, with_keys=True), Invalid),
        (Place, UsageError),
        (folder_at, Invalid),
    ],
)
def test_a_mistyped_url_of_a_store_does_not_become_a_folder(call, error, place):
    with pytest.raises(error):
        call(place)
    assert not os.listdir()


@pytest.mark.parametrize("name", ["azure:daily", "file:nightly", "AZ:1"])
def test_a_name_that_begins_like_a_url_is_a_folder_only_if_it_exists(name):
    with pytest.raises(RepositoryFailed):
        Repository(name, create=True)
    with pytest.raises(Invalid):
        folder_at(name)
    Repository(f"./{name}", create=True)
    assert Place(name).path == Path(name).absolute()


def test_a_folder_that_an_earlier_slip_has_made_does_not_stand_for_its_url(here):
    (here / "s3:/bucket/books").mkdir(parents=True)
    for url in ("s3://bucket/books", Path("s3://bucket/books")):
        with pytest.raises(FolderUnusable):
            package.open(url)
    assert endpoint_of(here / "s3:/bucket/books") == (here / "s3:/bucket/books").as_uri()


@pytest.mark.parametrize(
    ("name", "is_address"),
    [
        *((each, True) for each in ("localhost:7400", "10.0.0.1:80/", "[::1]:7400", "a.b:7400, c:7400")),
        *((each, False) for each in ("run-12:30", "2027-01-04T12:30:59", "./localhost:7400", "a:7400/b")),
    ],
)
def test_a_new_folder_that_is_named_like_an_address_needs_its_absolute_path(here, name, is_address):
    if is_address:
        with pytest.raises(FolderUnusable):
            endpoint_of(name)
        assert endpoint_of(here / name) == (here / name).as_uri()
        (here / name).mkdir()
    assert endpoint_of(name) == (here / name).as_uri()


def test_a_dot_makes_any_name_local(stele, ledger, here):
    assert stele("audit", ledger, "--copy", "./s3:/copy").code == 0
    assert (here / "s3:/copy/journal.ndjson").exists()
