"""A guard verifies a remembered note once, and refuses forgeries that follow genuine notes."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client.errors import Rollback, SplitView, VerificationFailed
from stele.client.trust.memory import InProcessMemory, Remembered
from stele.client.trust.policy import Guard, TrustPolicy
from stele.format.note import SigningKey, checkpoint_text, sign_note
from stele.verify.errors import VerificationError
from stele.verify.limits import CHECKPOINTS_CACHED_MAX
from stele.verify.note import VerifierKey
from stele.wire.journal import Consistency

ORIGIN, LEDGER_ID = "cluster/books", "0" * 32
ROOT, OTHER_ROOT = b"a" * 32, b"b" * 32
KEY = SigningKey(ORIGIN, Ed25519PrivateKey.from_private_bytes(b"1" * 32))
OTHER_KEY = SigningKey(ORIGIN, Ed25519PrivateKey.from_private_bytes(b"2" * 32))


def note_of(size: int, root: bytes = ROOT, key: SigningKey = KEY, origin: str = ORIGIN) -> str:
    return sign_note(checkpoint_text(origin, size, root), key)


GENUINE = note_of(4)
TEXT, _, SIGNATURE = GENUINE.rpartition("\n\n")
FORGED = {
    "size": checkpoint_text(ORIGIN, 3, ROOT) + "\n" + SIGNATURE,
    "root": checkpoint_text(ORIGIN, 4, OTHER_ROOT) + "\n" + SIGNATURE,
    "signature": TEXT + "\n\n" + KEY.sign("another text\n"),
    "key": note_of(4, key=OTHER_KEY),
    "origin": note_of(4, origin="cluster/other"),
}


async def forged_consistency(from_size: int, to_size: int) -> Consistency:
    return Consistency(from_size, to_size, [ROOT.hex()])


def guard_of(memory: InProcessMemory, key: SigningKey = KEY, trust: TrustPolicy | None = None) -> Guard:
    public = key.verifier_key()
    return Guard(trust or TrustPolicy(public), public, LEDGER_ID, memory, forged_consistency, "books")


async def read(guard: Guard, note: str) -> None:
    await guard.admit(note, guard.verifier.checkpoint(note), guard.newest())


async def used_guard(memory: InProcessMemory) -> Guard:
    guard = guard_of(memory)
    await read(guard, GENUINE)
    await read(guard, GENUINE)
    return guard


@pytest.mark.parametrize("part", FORGED)
async def test_a_forged_note_is_refused_from_the_server_and_from_the_memory(part: str) -> None:
    memory = InProcessMemory()
    guard = await used_guard(memory)
    assert memory.replace(guard.verifier_key, guard.newest(), Remembered(FORGED[part], LEDGER_ID))
    for _ in range(2):
        with pytest.raises(VerificationError):
            await read(guard, FORGED[part])
        with pytest.raises(VerificationFailed) as refused:
            await read(guard, GENUINE)
        assert isinstance(refused.value.__cause__, VerificationError)


@pytest.mark.parametrize(("size", "error"), [(3, Rollback), (4, SplitView), (8, SplitView)])
async def test_a_signed_note_of_another_journal_is_refused(size: int, error: type[Exception]) -> None:
    guard = await used_guard(InProcessMemory())
    for _ in range(2):
        with pytest.raises(error):
            await read(guard, note_of(size, OTHER_ROOT))
    await read(guard, GENUINE)


async def test_a_later_note_that_another_client_has_remembered_counts() -> None:
    memory = InProcessMemory()
    guard = await used_guard(memory)
    assert memory.replace(guard.verifier_key, guard.newest(), Remembered(note_of(5), LEDGER_ID))
    with pytest.raises(Rollback):
        await read(guard, GENUINE)


async def test_a_verdict_does_not_reach_a_guard_with_another_key() -> None:
    memory = InProcessMemory()
    await used_guard(memory)
    with pytest.raises(VerificationFailed):
        guard_of(memory, OTHER_KEY).size_of(Remembered(GENUINE, LEDGER_ID))


def test_a_remembered_note_still_needs_its_cosignatures_in_an_answer() -> None:
    witness = VerifierKey.parse(SigningKey("w", OTHER_KEY.private_key).verifier_key()).for_cosignatures()
    trust = TrustPolicy.parse(f"log {KEY.verifier_key()}\nwitness w {witness}\nquorum w\n")
    guard = guard_of(InProcessMemory(), trust=trust)
    assert guard.size_of(Remembered(GENUINE, LEDGER_ID)) == 4
    with pytest.raises(VerificationFailed):
        guard.open(GENUINE)
    with pytest.raises(VerificationError):
        guard.verifier.checkpoint(GENUINE)


async def test_a_note_is_verified_again_only_after_its_eviction() -> None:
    guard = await used_guard(InProcessMemory())
    with patch.object(VerifierKey, "verify", autospec=True, side_effect=VerifierKey.verify) as verify:
        await read(guard, GENUINE)
        assert verify.call_count == 0
        for size in range(5, 5 + CHECKPOINTS_CACHED_MAX):
            guard.size_of(Remembered(note_of(size), LEDGER_ID))
        verify.reset_mock()
        await read(guard, GENUINE)
        assert verify.call_count == 1
