"""Three nodes whose power can be cut, and which start quickly with the code of any release."""

from chaos.lab.disk import Disk
from tests.cluster.members import Members
from tests.forks import SETUPS, STELED, Template, environment_of
from tests.house.tree import ROOT


class Powered(Members):
    """The shim is bound to one disk when it is loaded, so each node has its own template."""

    def __init__(self, root, library, **settings):
        super().__init__(root, **settings)
        self.disks = {each: Disk(library, root / f"{each}.control", root / each) for each in self.http}
        self.code = dict.fromkeys(self.http, ROOT)
        """By node: the checkout that its next process runs."""
        self._templates = {}

    def repair(self, node_id):
        self._run(node_id, ["repair", self.root / node_id, "--force"])

    def downgrade(self, node_id):
        self._run(node_id, ["downgrade", self.root / node_id])

    def _run(self, node_id, arguments):
        process = self._start_steled(node_id, arguments, self.root / f"{node_id}.log")
        assert process.wait() == 0, self.log(node_id)[-4000:]

    def stop_everything(self):
        super().stop_everything()
        while self._templates:
            self._templates.popitem()[1].close()

    def _start_steled(self, node_id, arguments, log):
        key = node_id, self.code[node_id]
        if key not in self._templates:
            environment = {**environment_of(self.code[node_id]), **self.disks[node_id].environment}
            self._templates[key] = Template(SETUPS[STELED], environment)
        return self._templates[key].start(STELED, arguments, log)
