"""What `stele.open` and `--local` do, and what they refuse."""

import asyncio
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import stele
from stele.client import BlockingClient, FolderUnusable, Invalid, OutcomeUnknown, Rollback, VerificationFailed
from storage import keys
from storage.conversion.format_upgrade import format_of
from storage.database.engine import Batch, Engine
from tests.commands import stele as command
from tests.local.processes import end_node, nodes_in, wait_for_end
from tests.platforms import imitating
from tests.waiting import eventually

pytestmark = pytest.mark.system


def write(folder, key="a"):
    with stele.open(folder) as ledger:
        ledger.create_table("fees")
        ledger.put("fees", key, {"amount": 120})
        return ledger.checkpoint().note


def read(folder, key="a", **options):
    with stele.open(folder, **options) as ledger:
        return ledger.get("fees", key)


def forget(folder):
    assert command("checkpoint", "forget", "books", "--local", folder).code == 0


def sockets():
    return list(Path(os.environ["STELE_SOCKET_DIR"]).iterdir())


@pytest.mark.extended
async def test_both_twins_share_a_long_path_in_an_application_with_its_own_modules(books, monkeypatch):
    for name in ("storage.py", "node.py"):
        (books.parent / name).write_text("raise SystemExit")
    monkeypatch.setenv("PYTHONPATH", ".", prepend=os.pathsep)
    monkeypatch.setenv("STELE_PROXY", "http://127.0.0.1:1")
    folder = books.joinpath(*["x" * 200] * 5, "My bücher, 100% #1")
    async with stele.open_async(folder) as ledger:
        await ledger.create_table("fees")
        await asyncio.gather(*(ledger.put("fees", f"k{n}", {"n": n}) for n in range(20)))
        assert read(folder, "k7").proof
        assert await ledger.query("SELECT SUM(n) AS n FROM fees", cosigned=True) == [{"n": 190}]
    other = await stele.open_async(folder, name="other")
    await other.close()
    listed = command("ledger", "list", "-o", "json", STELE_LOCAL=folder)
    assert {each["name"] for each in listed.json} == {"My-b-cher-100-1", "other"}


def test_the_node_has_no_port_and_no_peers_and_survives_a_cleaner_of_sockets(books):
    with stele.open(books) as ledger, BlockingClient(books.as_uri()) as client:
        (node,) = nodes_in(books)
        opened = {os.path.realpath(each).rpartition("/")[2] for each in Path(f"/proc/{node}/fd").iterdir()}
        lines = [line for each in Path("/proc/net").glob("tcp*") for line in each.read_text().splitlines()]
        assert not opened & {f"socket:[{line.split()[9]}]" for line in lines}
        with pytest.raises(Invalid):
            client.add_member("n1", zone="b", raft="127.0.0.1:1", http="127.0.0.1:2")
        sockets()[0].unlink()
        write(books)
        assert ledger.get("fees", "a").data == {"amount": 120}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to act as another user")
def test_another_user_cannot_connect(books):
    program = "import os, socket, sys; os.setuid(65534); socket.socket(socket.AF_UNIX).connect(sys.argv[1])"
    with stele.open(books):
        done = subprocess.run([sys.executable, "-c", program, *sockets()], capture_output=True, text=True)
        assert "PermissionError" in done.stderr
        os.chown(books, 65534, -1)
        with pytest.raises(FolderUnusable, match="65534"):
            stele.open(books)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to give a directory away")
def test_a_directory_for_sockets_must_not_belong_to_another_user(books):
    os.chown(os.environ["STELE_SOCKET_DIR"], 65534, -1)
    with pytest.raises(FolderUnusable, match="must be yours"):
        stele.open(books)


def test_the_node_stays_for_an_idle_user_and_for_an_erasure(books):
    secret, idle, clock = os.urandom(40).hex(), books.with_name("idle"), books.with_name("clock")
    with stele.open(idle):
        with stele.open(books) as ledger:
            ledger.create_table("fees")
            ledger.put("fees", "a", {"secret": secret})
            ledger.delete("fees", "a")
            (books / "backup").mkdir()  # A running backup delays the clearing.
            ledger.erase("fees", "a", "all", reason="asked")
        write(clock)
        wait_for_end(clock)
        assert len(sockets()) == 2
        (books / "backup").rmdir()
    wait_for_end(books.parent)
    assert not sockets()
    assert not any(secret.encode() in each.read_bytes() for each in (books / "store").iterdir())


@pytest.mark.extended
def test_the_node_ends_although_its_first_user_blocks_signals(books):
    program = "import signal as s, stele; s.pthread_sigmask(s.SIG_BLOCK, [s.SIGTERM]); stele.open('books')"
    subprocess.run([sys.executable, "-c", program], check=True)
    wait_for_end(books)


def test_a_user_of_an_emptied_folder_does_not_write_into_its_next_ledger(books):
    with stele.open(books) as former:
        saved = write(books)
        subprocess.run(["rm", "-r", *books.iterdir()], check=True)
        with pytest.raises((FolderUnusable, OutcomeUnknown)):
            former.put("fees", "a", {})
        forget(books)
        with stele.open(books) as ledger:
            with pytest.raises(FolderUnusable):
                former.put("fees", "a", {})
            with pytest.raises(VerificationFailed):
                ledger.admit(saved)
            shutil.rmtree(books)
            wait_for_end(books)


def test_a_folder_never_begins_empty_or_converts_unasked(books):
    write(books)
    end_node(books)
    for part in ("store", "keys", "store/CURRENT"):
        (books / part).rename("aside")
        with pytest.raises(FolderUnusable, match=part.partition("/")[0]):
            stele.open(books)
        assert not (books / part).exists()
        Path("aside").rename(books / part)
    engine, batch = Engine(books / "store"), Batch()
    batch.put(keys.FORMAT, b"stele-store-14")
    engine.write(batch, sync=True)
    engine.close()
    with pytest.raises(FolderUnusable, match="convert=True"):
        stele.open(books)
    assert format_of(books / "store") == b"stele-store-14"
    assert read(books, convert=True).data == {"amount": 120}


def test_an_interrupted_creation_is_finished(books):
    program = [sys.executable, "-c", "import stele; stele.open('books')"]
    with subprocess.Popen(program) as user:
        eventually((books / "keys").exists)
        user.kill()
    end_node(books)
    write(books)
    assert read(books).proof


def test_a_slip_creates_no_ledger(books):
    assert command("ledger", "list", "--local", books).code == 1
    with pytest.raises(Invalid):
        stele.open(books, name="no name")
    with pytest.raises(TypeError):
        stele.open(books, token="x")
    assert not books.exists()
    Path("notes.txt").touch()
    for path in ("", ".", "notes.txt"):
        with pytest.raises(FolderUnusable):
            stele.open(path)
    assert os.listdir() == ["notes.txt"]


def test_a_backup_with_the_keys_restores_and_a_saved_checkpoint_shows_what_it_lacks(books):
    assert command("ledger", "create", "accounts", "--local", books).code == 0
    write(books)
    assert command("backup", "create", "backups", STELE_LOCAL=books).code == 0
    saved = write(books, "later")
    assert command("backup", "restore", "backups", "restored").code == 0
    shutil.copytree(books / "keys", "restored/keys")
    with stele.open("restored") as ledger:
        assert (ledger.name, ledger.get("fees", "a").data) == ("accounts", {"amount": 120})
    with stele.open("restored") as ledger:
        ledger.admit(saved)
        with pytest.raises(Rollback):
            ledger.checkpoint()


def test_a_restored_folder_takes_only_its_own_keys_and_stays_out_of_git(books):
    write(books)
    write("other")
    outside = books.parent / "outside"
    assert command("backup", "create", outside, "--local", books).code == 0
    subprocess.run(["git", "init", "-q", "repository"], check=True)
    restored = Path("repository/restored")
    assert command("backup", "restore", outside, restored).code == 0
    shutil.copytree("other/keys", restored / "keys")
    with pytest.raises(FolderUnusable, match="another folder"):
        stele.open(restored)
    shutil.rmtree(restored / "keys")
    for copy in (restored / "keys", "repository/saved-keys"):
        shutil.copytree(books / "keys", copy)
    assert read(restored).data == {"amount": 120}
    assert not subprocess.check_output(["git", "-C", "repository", "status", "--porcelain"])


@pytest.mark.extended
def test_an_option_overrides_the_variable_of_the_other_place(books):
    write(books)
    nowhere = books.with_name("nowhere")
    assert command("ledger", "list", "--local", books, STELE_ENDPOINTS=nowhere.as_uri()).code == 0
    assert command("ledger", "list", "--endpoints", books.as_uri(), STELE_LOCAL=nowhere).code == 0
    assert command("ledger", "list", STELE_LOCAL=books, STELE_ENDPOINTS=books.as_uri()).code == 2
    assert command("ledger", "list", "--local", books, "--endpoints", books.as_uri()).code == 2


@pytest.mark.extended
@pytest.mark.parametrize("system", ["macos", "windows"])
def test_macos_serves_a_folder_and_windows_refuses(books, system):
    program = "import stele; print(stele.open('books').query('SELECT VALUE 6 * 7'))"
    environment = os.environ | imitating(system, books.parent)
    done = subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True, text=True)
    assert done.stdout == "[42]\n" if system == "macos" else "FolderUnusable" in done.stderr, done.stderr


def test_a_given_policy_replaces_that_of_the_folder(books):
    other = books.with_name("other")
    write(books)
    stele.open(other, name="books").close()
    assert command("policy", "make", "books", "-o", "other.policy", "--local", other).code == 0
    with pytest.raises(VerificationFailed):
        read(books, trust=stele.client.TrustPolicy.parse(Path("other.policy").read_text()))


def test_an_existing_folder_becomes_private(books):
    books.mkdir()
    books.chmod(0o755)
    write(books)
    assert books.stat().st_mode & 0o777 == 0o700


@pytest.mark.extended
def test_the_advice_for_a_folder_that_was_created_again_works(books, monkeypatch):
    receipt = "receipt", "get", "books", "fees", "a", "--local", books, "-o", "a.json"
    write(books)
    assert command(*receipt).code == 0
    shutil.rmtree(books)
    with monkeypatch.context() as elsewhere:
        elsewhere.setenv("STELE_STATE_DIR", "of-another-user")
        write(books)
    failed = command(*receipt)
    assert failed.code == 6
    assert command(*shlex.split(re.search("`stele (checkpoint .*?)`", failed.err)[1])).code == 0
    assert command(*receipt).code == 0


def test_a_write_survives_files_that_were_replaced_under_the_node(books):
    with stele.open(books) as ledger:
        write(books)
        for each in [*books.glob("store/*.log"), books / "synced"]:
            os.replace(shutil.copy(each, "copy"), each)
        ledger.put("fees", "after", {})
    end_node(books)
    assert read(books, "after").proof


@pytest.mark.extended
def test_git_ignores_the_folder_and_readable_keys_become_private(books):
    write(books)
    end_node(books)
    subprocess.run(["git", "init", "-q"], check=True)
    assert not subprocess.check_output(["git", "status", "--porcelain", books])
    subprocess.run(["chmod", "-R", "a+r", books], check=True)
    assert read(books).proof
    assert not any(each.stat().st_mode & 0o077 for each in (books, *books.glob("keys/*.pem")))
    assert "keys/" in (books / "node.log").read_text()
