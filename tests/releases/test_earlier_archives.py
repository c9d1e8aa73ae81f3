"""What an earlier release has archived and rehearsed is restored by this one."""

import subprocess
import time

import pytest

from stele.backup.archive import Archive
from stele.backup.chains import read_chains
from stele.backup.repository import Repository
from tests.archive.archiving import NewNode, steled, succeeds
from tests.cluster.members import Members
from tests.forks import STELE, STELED, environment_of
from tests.releases import V0_7, V0_8, python, python_command, tree_of
from tests.waiting import eventually

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("release", [V0_7, V0_8])
def test_an_archive_and_its_rehearsal_are_restored(tmp_path, release):
    tree, place, policy, rehearsals = tree_of(release), *(tmp_path / each for each in ("place", "p", "r"))
    cluster = Members(tmp_path, ["n0"], seal_interval_s=0.05)
    cluster.trees["n0"], endpoint = tree, ("--endpoints", cluster.url("n0"))
    trust = "--policy", policy, "--rehearsals", rehearsals

    def stele(*arguments):
        python(tree, "-m", STELE, *arguments, *endpoint)

    def put_and_archive(key):
        stele("document", "put", "books", "t", key, "{}")
        written_us = time.time_ns() // 1_000
        eventually(
            lambda: read_chains(Archive(Repository(str(place))))[0].until_us > written_us, "it is archived"
        )

    with cluster.running():
        stele("cluster", "status", "--wait")
        stele("ledger", "create", "books")
        stele("table", "create", "books", "t")
        stele("policy", "make", "books", "--required", 1, "-o", policy)
        stele("verify", "books", "--policy", policy)
        follow = python_command(tree, "-m", STELE, "backup", "follow", place, *endpoint)
        with subprocess.Popen(follow, env=environment_of(tree)) as archiver:
            try:
                eventually(lambda: any(place.glob("archive/bases/backups/*.json")), "a base is stored")
                put_and_archive("a")
                if release == V0_7:  # It wrote no file of rehearsals.
                    succeeds(steled("check-backup", place, *trust))
                else:
                    python(tree, "-m", STELED, "check-backup", place, *trust)
                put_and_archive("b")
            finally:
                archiver.terminate()
    for options, is_trusted in ((trust, True), (trust[:2], False)):
        node = NewNode(tmp_path).restore(place, *options)
        assert (node.documents(), "trusted the rehearsal" in node.text) == (["a", "b"], is_trusted)
        succeeds(steled("fsck", node.data_dir))
