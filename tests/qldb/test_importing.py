"""An export of QLDB is imported and proved from Python."""

import pytest

from stele.client import BlockingClient, Conflict, TrustPolicy
from stele.qldb.importing import QldbExport
from tests.node.served import ServedNode
from tests.qldb.export.synthetic import Journal, made_id, write_export


def test_only_the_imported_export_is_proved(tmp_path):
    exports = []
    for number in range(2):
        journal, folder = Journal("cars"), tmp_path / f"export{number}"
        write_export(folder, journal, [journal.put("T", made_id("car"), {"n": number})])
        exports.append(QldbExport(str(folder)))
    assert exports[0].check().report.blocks == 1
    with ServedNode(tmp_path) as node:
        with BlockingClient(node.url) as client:
            trust = TrustPolicy(client.ledger("$system").info().verifier_key)
        with BlockingClient(node.url, trust=trust) as client:
            assert [exports[0].import_into(client).imported.proved for _ in range(2)] == [True, True]
            with pytest.raises(Conflict):
                exports[1].import_into(client)
