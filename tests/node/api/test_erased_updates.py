"""An erasure leaves nothing of an update in any file of a node, although the Raft log had its values."""

import random

from chaos.checkers.traces import files_with
from tests.node.served import ServedNode
from tests.waiting import eventually

BASE = "/v1/ledgers/books"
PLACE = {"table": "people", "key": "k"}
DOCUMENT = "/tables/people/documents/k"


def test_no_file_holds_the_values_of_erased_updates(tmp_path):
    rng = random.Random(1)
    # Random, so that LZ4 leaves them whole in the files.
    texts = ["".join(chr(0x4E00 + rng.randrange(20_000)) for _ in range(24)) for _ in range(6)]
    kept, patched, transacted, batched, in_steps, refused = texts
    amount = "".join(rng.choices("123456789", k=30))

    def update(text):
        return {"operations": [{"op": "update", **PLACE, "set": {"name": text}, "add": {"owed": amount}}]}

    with ServedNode(tmp_path) as node:

        def ask(method, path, body=None, headers=None):
            answer = node.ask(method, BASE + path, body, headers)
            assert answer.status < 300, answer.body
            return answer.json

        def held():
            return [each for each in (*texts, amount) if files_with(node.config.data_dir, each.encode())]

        ask("PUT", "")
        indexes = [{"name": "by_name", "fields": ["name"]}]
        ask("PUT", "/tables/people", {"fields": ["owed DECIMAL(38, 2)"], "indexes": indexes})
        ask("PUT", "/tables/people/documents/other", {"name": kept})
        ask("PUT", DOCUMENT, {"owed": 1})  # No revision then has the amount itself: only the log has.
        for _ in range(2):
            ask("PATCH", DOCUMENT, {"set": {"name": patched}}, {"Idempotency-Key": "again"})
        ask("POST", "/transactions", update(transacted))
        ask("POST", "/batches", {"transactions": [update(batched) | {"idempotency_key": "batched"}]})
        session = f"/sessions/{ask('POST', '/sessions')['session']}"
        ask("PATCH", session + DOCUMENT, {"set": {"name": in_steps}})
        ask("POST", f"{session}/commit")
        assert node.ask("PATCH", BASE + DOCUMENT, {"set": {"owed": refused}}).slug == "constraint-violation"
        assert held() == [*texts, amount]

        seq = ask("POST", "/erasures", {**PLACE, "versions": "all", "reason": "asked for"})["seq"]
        eventually(lambda: ask("GET", f"/erasures/{seq}")["complete"], "the erasure is complete")
        assert held() == [kept]
