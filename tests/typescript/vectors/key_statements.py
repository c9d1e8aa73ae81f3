"""Ledgers of keys with a statement that must have no effect, and exports of them that must be refused."""

from stele.format.key_statement import set_log_text, set_replica_text
from stele.format.note import SigningKey, sign_note
from tests.typescript.vectors.judge import REFUSED, VALID, Vector
from tests.verify.key_ledger import Keys, cosigner_key, founded, plain, private
from tests.verify.test_succession import policy


def _followed(name, expected, keys, more=b"", **inputs):
    exported = (b"".join(keys.journal.export()) + more).decode()
    inputs |= {"policy": str(policy()), "exported": exported, "notes": [*keys.notes]}
    return Vector(f"keys with {name}", expected, "succession", inputs)


def _grown(keys, name="n3"):
    keys.add(name)
    keys.seal("n0", "n1", "n2")
    return keys


def vectors():
    log, renamed = Keys().log, SigningKey("cluster/other", private("log2"))
    misnamed = set_replica_text("n8", [str(cosigner_key("n9"))])
    for name, note in {
        "a note that is not a statement": sign_note("stele-keys/v1\nforget log\n", log),
        "a log key of another name": sign_note(set_log_text(renamed.verifier_key()), log, renamed),
        "a replica's key of another name": sign_note(misnamed, log, SigningKey("cluster/n8", private("n9"))),
    }.items():
        keys = founded()
        keys.state(note)
        yield _followed(name, VALID, _grown(keys))
    keys = Keys()
    del keys.journal.blocks[-1], keys.journal.headers[-1], keys.journal.newest[keys.table, "key"]
    keys.state(sign_note(set_replica_text("n9", [str(cosigner_key("n9"))]), log, plain("n9")))
    keys.state(sign_note(set_log_text(log.verifier_key()), log))
    for name in ("n0", "n1", "n2"):
        keys.add(name)
    yield _followed("a replica before the log", VALID, _grown(keys))
    keys = _grown(founded())
    yield _followed("a line that is not JSON", REFUSED, keys, b"{\n")
    yield _followed("a repeated block", REFUSED, keys, keys.journal.export()[-1])
    earlier = _followed("", None, keys).inputs
    yield _followed("the same past", VALID, _grown(keys, "n4"), earlier=earlier)
    yield _followed("another past", REFUSED, _grown(founded(), "n4"), earlier=earlier)
