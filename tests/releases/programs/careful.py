"""careful.py URL LEDGER: a correct program of 0.4.0, which treats each QueryWarning as an error."""

import sys
import warnings

from stele.client import BlockingClient, QueryWarning

CREATE = "CREATE TABLE IF NOT EXISTS lots (kg DECIMAL(9,3))"


def define(ledger):
    ledger.query(CREATE)
    ledger.query("ALTER TABLE lots ADD box OBJECT<a INT, b INT>")
    ledger.query(CREATE)
    ledger.query("ALTER TABLE lots ADD IF NOT EXISTS kg INT")
    ledger.query("ALTER TABLE lots ALTER box TYPE OBJECT<a INT>")
    for _ in range(2):
        ledger.query("ALTER TABLE lots ADD CHECK (kg > 0)")
    ledger.create_table("loose", ["n INT NOT NULL"])
    ledger.declare_table("loose", ["n INT"])


def read(ledger):
    ledger.put("cars", "a", {"log.level": "info", "tags": ["x"], "n": 1})
    ledger.put("cars", "b", {"log": {"level": "info"}, "_raw": "", "n": 1})
    nested = "SELECT VALUE k FROM cars AS c BY k WHERE c.log.level = 'info'"
    assert (
        ledger.query(nested)
        == [*ledger.rows(nested)]
        == ledger.transact(lambda tx: tx.query(nested))
        == ["b"]
    )
    assert ledger.query("SELECT VALUE h.data.n FROM history(cars) AS h") == [1, 1]
    assert ledger.query("SELECT VALUE n FROM cars WHERE tags = ?", ["x"]) == [1]


def write(ledger):
    def abort_in_finally(tx):
        try:
            tx.put("cars", "c", {"layout": 1, "m": 0})
            tx.commit()
        finally:
            tx.abort()
        return "done"

    def convert_and_update(tx):
        found = tx.get("cars", "c")
        if found.data["layout"] == 1:
            ledger.put("cars", "c", found.data | {"layout": 2}, if_version=found.version)
        tx.update("cars", "c", add={"m": 1})

    assert ledger.transact(abort_in_finally) == "done"
    ledger.transact(convert_and_update)
    found = ledger.get("cars", "c")
    assert (found.version, found.data) == (2, {"layout": 2, "m": 1})


if __name__ == "__main__":
    warnings.simplefilter("error", QueryWarning)
    with BlockingClient(sys.argv[1]) as client:
        for step in (define, read, write):
            step(client.ledger(sys.argv[2]))
