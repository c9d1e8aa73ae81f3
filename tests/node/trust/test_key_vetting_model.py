"""A compromised leader cannot get a key of its own cosigned as that of another replica.

The leader n0 has the log's key and its own. It records any statements that it can sign, seals when it likes,
withholds entries and notices, and cosigns with all of its keys. Clients adopt the keys of each tree that
their replicas have cosigned, so no honest replica may cosign a tree in which n0 holds another replica's key.
"""

from __future__ import annotations

import random
from collections import Counter
from pathlib import Path

import pytest

from node import limits
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.notices import Cosigned, KeysHeld, encode_notice
from node.trust.keys.signing_keys import CosignerKeys, next_key_file
from stele.format.key_statement import retire_replica_text, set_replica_text
from stele.format.note import sign_note
from stele.verify.key_history import KeyHistory
from tests.node.cosigners import CosigningNode, World

pytestmark = pytest.mark.system


HISTORIES = 6
STEPS = 40
LEADER = "n0"
INVENTED = ("x0", "x1", "x2")


class Attack:
    """A cluster whose leader applies entries alone, until it sends them to a follower."""

    def __init__(self, folder: Path, node_ids: tuple[str, ...], chance: random.Random) -> None:
        self.world = World(folder, node_ids)
        self._folder = folder
        self._chance = chance
        self._leader = self.world[LEADER]
        self._honest = [each for each in node_ids if each != LEADER]
        self._stolen: dict[str, CosignerKeys] = {}
        """The keys that the leader has made for others, by their first verifier key."""
        self.world.record_keys(but=chance.choice(["", *self._honest]))
        self._seal()

    def step(self) -> None:
        """One action of the leader, of an operator or of a follower."""
        steps = {
            self._invent: 2,
            self._retire: 1,
            self._retire_invented: 3,
            self._rotate: 3,
            self._plant: 1,
            self._hide: 3,
            self._seal: 5,
            self._cosign: 3,
            self._confirm: 1,
            self._replicate: 6,
            self._restart: 1,
        }
        self._chance.choices(list(steps), list(steps.values()))[0]()
        loss = self._chance.choice([0.0, 0.0, 0.5])
        self.world.pass_time(limits.ASK_AGAIN_S_MAX)
        self.world.turn(lambda source, target, notice: target in INVENTED or self._chance.random() < loss)

    def cosigned(self) -> Counter[str]:
        """The trees that honest replicas have cosigned: "sound" ones, and those with a stolen key."""
        found = Counter[str]()
        for node in map(self.world.nodes.__getitem__, self._honest):
            stolen_ids = {keys.cosigners[0].key_id for keys in self._stolen.values()}
            number = node.store.machine.ledgers[SYSTEM_LEDGER].number
            for size, cosignatures in node.store.checkpoints.cosigned(number, 0):
                if any(each.name == node.own.name and each.key_id not in stolen_ids for each in cosignatures):
                    found["stolen" if self._names_stolen_key(size) else "sound"] += 1
        return found

    def _names_stolen_key(self, size: int) -> bool:
        history = KeyHistory()
        for each in self._leader.keys.statements():
            if each.seq < size:
                history.apply(each.note)
        return any(str(keys[0]) in self._stolen for keys in history.replicas.values())

    def _present(self, node_id: str) -> list[str]:
        return [str(key) for key in self._leader.keys.history().replicas.get(node_id, ())]

    def _set(self, node_id: str, keys: CosignerKeys, *signers: CosignerKeys) -> None:
        """The leader adds the signature of the replica's present key, if it has that."""
        signers += tuple(self._stolen[key] for key in self._present(node_id) if key in self._stolen)
        text = set_replica_text(node_id, keys.verifier_keys)
        note = sign_note(text, self.world.log, keys.plain, *(each.plain for each in signers))
        self.world.state(note, [LEADER])

    def _invent(self, node_id: str | None = None) -> None:
        node_id = node_id or self._chance.choice([*INVENTED, *self._honest])
        keys = CosignerKeys.generate(f"demo/{node_id}")
        self._stolen[keys.verifier_keys[0]] = keys
        self._set(node_id, keys)

    def _retire(self, node_id: str | None = None) -> None:
        node_id = node_id or self._chance.choice(self._honest)
        if present := self._present(node_id):
            self.world.state(sign_note(retire_replica_text(node_id, present), self.world.log), [LEADER])

    def _retire_invented(self) -> None:
        for node_id in INVENTED:
            self._retire(node_id)

    def _plant(self) -> None:
        """The leader slips a key of its own in before the next one of a replica."""
        node = self._follower()
        self._retire(node.node_id)
        self._invent(node.node_id)
        self._rotate(node)

    def _hide(self) -> None:
        """The leader seals a tree with an invented replica, and one without."""
        self._invent(INVENTED[0])
        for _ in range(2):
            self._seal()
            self._cosign()
            self._rotate()
        self._retire_invented()
        self._seal()

    def _rotate(self, node: CosigningNode | None = None) -> None:
        """An honest replica records its first key, or its operator replaces it."""
        node = node or self._follower()
        self._send(node, len(self._leader.entries))
        history = node.keys.history()
        node.own.named_in(node.node_id, history)
        own = node.own.keys
        if not history.has_named(own.plain.private_key.public_key().public_bytes_raw()):
            self._set(node.node_id, own)
            return
        following = CosignerKeys.generate(node.own.name)
        following.write(next_key_file(self._folder / f"{node.node_id}.pem"))
        self._set(node.node_id, following, own)

    def _seal(self) -> None:
        self.world.seal_keys([LEADER])

    def _cosign(self) -> None:
        """The leader cosigns its newest seal with every key that it has."""
        info, sealed = self._leader.store.ledger(SYSTEM_LEDGER), self._leader.store.sealed(SYSTEM_LEDGER)
        assert info is not None
        assert sealed is not None
        tree = self._leader.checkpoints.tree(info, sealed.size)
        for keys in (self._leader.own.keys, *self._stolen.values()):
            line = keys.cosigners[0].cosign(tree.origin, tree.size, tree.root, 1)
            self._leader.outbox.append((None, encode_notice(Cosigned(info.id, tree.size, tree.root, line))))

    def _confirm(self) -> None:
        """The leader claims keys of others over its own link."""
        if self._stolen:
            held = KeysHeld((self._chance.choice(list(self._stolen)),))
            self._leader.outbox.append((None, encode_notice(held)))

    def _replicate(self) -> None:
        for node_id in self._chance.sample(self._honest, self._chance.randint(1, len(self._honest))):
            self._send(self.world[node_id], len(self._leader.entries) - self._chance.choice([0, 0, 0, 1, 3]))

    def _send(self, node: CosigningNode, count: int) -> None:
        for payload in self._leader.entries[len(node.entries) : count]:
            node.apply(payload)

    def _restart(self) -> None:
        node = self._follower()
        node.close()
        node.open()

    def _follower(self) -> CosigningNode:
        return self.world[self._chance.choice(self._honest)]


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("nodes", "histories"),
    [(3, 2), *(pytest.param(nodes, HISTORIES, marks=pytest.mark.extended) for nodes in (3, 5))],
)
def test_no_honest_replica_cosigns_a_key_that_the_leader_has_made(
    tmp_path: Path, nodes: int, histories: int
) -> None:
    sound = 0
    for seed in range(histories):
        (tmp_path / str(seed)).mkdir()
        node_ids = tuple(f"n{number}" for number in range(nodes))
        attack = Attack(tmp_path / str(seed), node_ids, random.Random(seed))
        try:
            for _ in range(STEPS):
                attack.step()
            found = attack.cosigned()
        finally:
            attack.world.close()
        assert not found["stolen"], f"seed {seed}"
        sound += found["sound"]
    assert sound > histories, "the replicas do cosign sound trees"
