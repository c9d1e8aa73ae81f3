"""Three nodes whose power can be cut, and which start quickly."""

from chaos.lab.disk import Disk
from tests.cluster.members import Members
from tests.forks import SETUPS, STELED, Template, environment_of
from tests.house.tree import ROOT


class Powered(Members):
    """The shim is bound to one disk when it is loaded, so each node has its own template."""

    def __init__(self, root, library, **settings):
        super().__init__(root, **settings)
        self.disks = {each: Disk(library, root / f"{each}.control", root / each) for each in self.http}
        self._templates = {}

    def stop_everything(self):
        super().stop_everything()
        while self._templates:
            self._templates.popitem()[1].close()

    def _start_steled(self, node_id, arguments, log):
        if node_id not in self._templates:
            environment = {**environment_of(ROOT), **self.disks[node_id].environment}
            self._templates[node_id] = Template(SETUPS[STELED], environment)
        return self._templates[node_id].start(STELED, arguments, log)
