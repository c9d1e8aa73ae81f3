"""The ledger of keys of a cluster whose keys change, made with stele.format."""

from __future__ import annotations

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.format.cosignature import Cosigner
from stele.format.key_statement import ROUTINE, retire_replica_text, set_log_text, set_replica_text
from stele.format.note import SigningKey, sign_note
from stele.verify.note import ML_DSA_44, VerifierKey
from stele.verify.policy import TrustPolicy
from stele.verify.succession import KEY_LEDGER, KeyReplay, Standing, Succession, carry_over
from tests.verify.cosigning import cosign
from tests.verify.journal import Journal, Write


def private(name: str) -> Ed25519PrivateKey:
    return Ed25519PrivateKey.from_private_bytes(name.encode().ljust(32, b"."))


def plain(name: str) -> SigningKey:
    """The key of replica n0, n1, …; what follows the two characters tells its generations apart."""
    return SigningKey(f"cluster/{name[:2]}", private(name))


def cosigner_key(name: str) -> VerifierKey:
    return VerifierKey.parse(Cosigner(f"cluster/{name[:2]}", private(name)).verifier_key())


class Keys:
    """The ledger of keys of a cluster, and the checkpoints that were made of it."""

    def __init__(self, log: str = "log") -> None:
        self.log = SigningKey(f"cluster/{KEY_LEDGER}", private(log))
        self.journal = Journal(name=KEY_LEDGER, key=self.log)
        self.table = self.journal.create_table("keys")
        self.notes: list[str] = []
        self.state(sign_note(set_log_text(self.log.verifier_key()), self.log))

    def state(self, note: str) -> None:
        self.journal.append([Write(self.table, "key", {"statement": note})])

    def add(self, name: str, *also_signed_by: str, second: VerifierKey | None = None) -> None:
        text = set_replica_text(name[:2], [str(each) for each in (cosigner_key(name), second) if each])
        self.state(sign_note(text, self.log, *map(plain, also_signed_by), plain(name)))

    def retire(self, name: str, *, routine: bool = False) -> None:
        text = retire_replica_text(name[:2], [str(cosigner_key(name))])
        self.state(sign_note(text, self.log, *self._mark(routine)))

    def _mark(self, routine: bool) -> list[SigningKey]:
        return [SigningKey(ROUTINE, self.log.private_key)] if routine else []

    def rotate_log(self, name: str, *, routine: bool = False) -> None:
        following = SigningKey(self.log.name, private(name))
        self.state(
            sign_note(set_log_text(following.verifier_key()), self.log, following, *self._mark(routine))
        )
        self.log = self.journal.key = following

    def seal(self, *signers: str) -> None:
        """A checkpoint that the log and these replicas sign."""
        self.journal.seal()
        note = self.journal.checkpoint()
        self.notes.append(note + "".join(cosign(note, plain(each), timestamp_s=1) for each in signers))

    def replay(self) -> KeyReplay:
        replay = KeyReplay(self.journal.ledger.hex())
        for line in self.journal.export()[1:]:
            replay.feed(line)
        return replay

    def standings(self) -> dict[int, Standing]:
        return self.replay().standings

    def follow(self, policy: TrustPolicy, since: Succession | None = None) -> Succession | None:
        return carry_over(policy, self.standings(), self.notes, since)


def invalid_statements():
    """By the words of their refusal: documents for `founded()` that have all signatures, and one fault."""
    log, new = Keys().log, cosigner_key("n3")
    joins, renamed = set_replica_text("n3", [str(new)]), SigningKey(f"other/{KEY_LEDGER}", private("log2"))
    following = SigningKey(log.name, private("log2"))
    more = [VerifierKey(new.name, ML_DSA_44, bytes([each]) * 1_312) for each in range(2)]

    def stated(text, key=None):
        return {"statement": sign_note(text, log, key or plain("n3"))}

    return {
        "keys of a statement": stated(joins + "".join(f"{each}\n" for each in more)),
        "verifier key": stated(f"{joins}{new.name}\n"),
        "known kind": stated(joins.replace("set replica", "add replica")),
        "name of the log": stated(set_log_text(renamed.verifier_key()), renamed),
        "one of type 01": stated(f"{set_log_text(following.verifier_key())}{new}\n", following),
        "has no statement": {"statement": [stated(joins)["statement"]]},
    }


def founded() -> Keys:
    keys = Keys()
    for name in ("n0", "n1", "n2"):
        keys.add(name)
    keys.seal("n0", "n1", "n2")
    return keys
