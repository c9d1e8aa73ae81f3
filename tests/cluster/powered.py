"""Three nodes whose power can be cut, and which start quickly with the code of any release."""

import os
import subprocess
import sys
from contextlib import ExitStack
from unittest import mock

from chaos.lab.disk import Disk
from tests.cluster import forks
from tests.cluster.members import NODE_MODULE, Members
from tests.house.tree import ROOT
from tests.releases import environment_of


class Powered(Members):
    """The shim is bound to one disk when it is loaded, so each node has its own forking process."""

    def __init__(self, root, library, **settings):
        super().__init__(root, **settings)
        self.disks = {each: Disk(library, root / f"{each}.control", root / each) for each in self.http}
        self.code = dict.fromkeys(self.http, ROOT)
        """By node: the checkout that its next process runs."""
        self._addresses = {}
        self._forking = ExitStack()

    def start(self, *node_ids, module=NODE_MODULE):
        for node_id in node_ids or self.http:
            with self._forks_of(node_id):
                super().start(node_id, module=module)

    def repair(self, node_id):
        arguments = ["repair", str(self.root / node_id), "--force"]
        with self._forks_of(node_id):
            process = forks.Forked(arguments, self.root / f"{node_id}.log")
        assert process.wait() == 0, self.log(node_id)[-4000:]

    def stop_everything(self):
        super().stop_everything()
        self._forking.close()

    def _forks_of(self, node_id):
        key = node_id, self.code[node_id]
        if key not in self._addresses:
            self._addresses[key] = self._start_forking(*key)
        return mock.patch.object(forks, "_forking_process", return_value=self._addresses[key])

    def _start_forking(self, node_id, tree):
        name = f"stele-forks-{os.getpid()}-{len(self._addresses)}"
        process = subprocess.Popen(
            [sys.executable, "-P", forks.__file__, name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**environment_of(tree), **self.disks[node_id].environment},
        )
        self._forking.enter_context(process)
        assert process.stdout.readline() == b"ready\n"
        return f"\0{name}"
