"""The cluster's keys for checkpoints, and the signed statements about them."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import msgspec

from consensus.replica import Replica
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.forward import Forwarder
from node.api.edge.route import TEXT, Call, Content, Routes
from node.api.v1.schemas import ClusterKeys, KeyStatement
from node.config import Config
from node.ledger.reads import Reads
from node.problems import Problem
from node.trust.signing import Signing
from stele.verify.errors import VerificationError
from stele.verify.note import VerifierKey
from stele.wire.cluster import ReplicaKeys

KEY_STATEMENT_SIZE_BYTES_MAX = 16 << 10

PATH = "/v1/cluster/keys"
ROUTES = Routes("cluster", PATH)

HELD_ASK_TIMEOUT_S = 2.0


class HeldKeys(msgspec.Struct, kw_only=True, frozen=True):
    log: list[str]


@dataclass(frozen=True)
class KeyHolders:
    """Checks that all nodes have a new log key."""

    config: Config
    replica: Replica
    forwarder: Forwarder
    signing: Signing

    async def check(self, key: VerifierKey) -> None:
        """Raise Problem (key-statement-refused) if a member lacks the key.

        Such a member could not sign any more. Members that do not answer are ignored, so that a stolen key
        can be replaced at any time.
        """
        own_id, wanted = self.config.node_id, key.public_key
        others = [each for each in self.replica.membership.ids if each != own_id]
        path = f"{PATH}/held"
        answers = await asyncio.gather(
            *(self.forwarder.get(each, path, HELD_ASK_TIMEOUT_S) for each in others)
        )
        lacking = [
            node_id
            for node_id, answer in zip(others, answers, strict=True)
            if answer is not None and wanted.hex() not in msgspec.json.decode(answer, type=HeldKeys).log
        ]
        lacking += [] if wanted in self.signing.log_public_keys() else [own_id]
        if lacking:
            raise Problem(
                "key-statement-refused",
                f"log_key_file of {', '.join(sorted(lacking))} lacks the new key: copy the file there first",
            )


@ROUTES("GET", "", "The keys.", permission="public")
async def get_keys(call: Call, config: Config, reads: Reads, signing: Signing) -> WholeAnswer[ClusterKeys]:
    """Get the verifier keys of the log and of the replicas.

    With the signed statements that set, replaced and retired them, oldest first. They are stored in the
    ledger $system, which is sealed and provable as any other.
    """
    await reads.strong()
    return answer_struct(_described(config.cluster, signing))


@ROUTES("GET", "/held", "The keys in this node's log_key_file.", permission="monitor", leader="never")
async def get_held_keys(call: Call, signing: Signing) -> WholeAnswer[HeldKeys]:
    """Get the log keys in this node's log_key_file, as public keys in hex."""
    return answer_struct(HeldKeys(log=[each.hex() for each in signing.log_public_keys()]))


@ROUTES(
    "POST",
    "",
    "The current keys.",
    permission="public",
    body=Content(TEXT),
    body_size_bytes_max=KEY_STATEMENT_SIZE_BYTES_MAX,
    problems=("key-statement-refused", "invalid-utf8", "incomplete-body", "body-too-large"),
)
async def post_key_statement(
    call: Call, bodies: Bodies, config: Config, replica: Replica, signing: Signing, holders: KeyHolders
) -> WholeAnswer[ClusterKeys]:
    """Record a signed statement about a key, made by `steled keys`.

    The answer comes once all voters that are connected have cosigned it, or after a few seconds.
    """
    # The sender needs no permission: the statement's own signatures are checked.
    body = await bodies.read(call)
    try:
        note = body.decode()
        statement = signing.keys.history().check(note)
        if statement.node_id is None:
            await holders.check(statement.keys[0])
        elif statement.action == "set":
            if statement.node_id in replica.membership.standby_ids:
                detail = f"{statement.node_id} is a standby: it does not cosign, and has no key to rotate"
                raise Problem("key-statement-refused", detail)
            await signing.rotation_cosigned(statement.node_id)
        await signing.keys.record(note)
        # Another node may lose its key right after this answer.
        connected = [each.id for each in replica.status().members if each.voter and each.connected]
        await signing.keys_cosigned(connected, replica.membership.voter_ids)
    except UnicodeDecodeError as error:
        raise Problem("invalid-utf8", f"a statement is UTF-8: {error.reason}") from error
    except VerificationError as error:
        raise Problem("key-statement-refused", str(error)) from error
    return answer_struct(_described(config.cluster, signing))


def _described(cluster: str, signing: Signing) -> ClusterKeys:
    history = signing.keys.history()
    return ClusterKeys(
        cluster=cluster,
        log=None if history.log is None else str(history.log),
        replicas=[
            *(
                ReplicaKeys(each, list(map(str, keys)), "active")
                for each, keys in sorted(history.replicas.items())
            ),
            *(
                ReplicaKeys(each, list(map(str, keys)), "former")
                for each, keys in sorted(history.former.items())
            ),
            *(ReplicaKeys(each, [str(key)], "retired") for each, key in history.retired),
        ],
        statements=[KeyStatement(seq=each.seq, statement=each.note) for each in signing.keys.statements()],
    )
