"""Signatures of authors. The journals are sound, so only the checks of signatures can refuse them."""

from base64 import b64decode, b64encode

import msgspec

from stele.format.note import SigningKey
from stele.format.signed_write import erasure_statement, write_statement
from tests.format.test_signed_write import Passkey
from tests.typescript.vectors.builders import CARS, block_claim, claim, receipt, rewrite_last, sealed, written
from tests.typescript.vectors.judge import REFUSED, VALID
from tests.verify.journal import LEDGER, NAME, at
from tests.verify.key_ledger import private

ADA, BEN, EVE = (SigningKey(name, private(name)) for name in ("ada", "ben", "eve"))
ALIAS = SigningKey("alias", private("ada"))
GROUP_ORDER = 2**252 + 27742317777372353535851937790883648493


def vectors():
    for group in (_authors, _rules, _demands, _erasures):
        yield from group()


def _by(key):
    return lambda statement: {
        "key": key.verifier_key(),
        "signature": b64encode(key.private_key.sign(statement)).decode(),
    }


def _by_passkey(**options):
    return lambda statement: msgspec.to_builtins(Passkey().sign(statement, **options))


def _altered(sign, alter):
    def altered(statement):
        made = sign(statement)
        return made | {"signature": b64encode(alter(b64decode(made["signature"]))).decode()}

    return altered


def _unreduced(signature):
    return signature[:32] + (int.from_bytes(signature[32:], "little") + GROUP_ORDER).to_bytes(32, "little")


def _signed(journal, signers, **limits):
    leaf = journal.blocks[-1]["revisions"][0]["leaf"]
    statement = write_statement(
        LEDGER.hex(), CARS, "k", 0, "put", leaf["commitment"], **{"expires": None} | limits
    )
    signed = {"signatures": [sign(statement) for sign in signers], **limits}
    return sealed(rewrite_last(journal, leaf={"signed": signed}))


def _authors():
    for name, expected, signers, limits in (
        ("by two", VALID, [_by(ADA), _by(BEN)], {"expires": at(2), "nonce": "ab" * 16}),
        ("too late", REFUSED, [_by(ADA)], {"expires": at(1)}),
        ("by nobody", REFUSED, [], {}),
        ("twice", REFUSED, [_by(ADA), _by(ALIAS)], {}),
        ("for another write", REFUSED, [lambda said: _by(ADA)(said.replace(b"put", b"delete"))], {}),
        ("by an impostor", REFUSED, [lambda said: _by(EVE)(said) | {"key": ADA.verifier_key()}], {}),
        ("with an invisible name", REFUSED, [_by(SigningKey("a\u200bda", private("eve")))], {}),
        ("with an unreduced scalar", REFUSED, [_altered(_by(ADA), _unreduced)], {}),
        ("with a byte more", REFUSED, [_altered(_by(ADA), lambda made: made + b"\0")], {}),
        ("by passkeys", VALID, [_by_passkey()] * 16, {}),
        ("by too many", REFUSED, [_by_passkey()] * 17, {}),
        ("by another passkey", REFUSED, [lambda said: _by_passkey()(said) | {"key": Passkey().key}], {}),
        ("for another challenge", REFUSED, [lambda said: _by_passkey()(said + b" ")], {}),
        ("by an unverified user", REFUSED, [_by_passkey(flags=1)], {}),
        ("on another site", REFUSED, [_by_passkey(site=bytes(32))], {}),
        ("in a registration", REFUSED, [_by_passkey(kind="webauthn.create")], {}),
        ("with bytes after the DER", REFUSED, [_altered(_by_passkey(), lambda made: made + b"\5\0")], {}),
        ("in BER", REFUSED, [_altered(_by_passkey(), lambda made: b"\x30\x81" + made[1:])], {}),
    ):
        prover = _signed(written({}), signers, **limits)
        for each in (claim(prover, "current"), block_claim(prover, 2)):
            yield receipt(f"signed {name}, {each['kind']}", expected, each)


def _rules():
    rule = {"operation": "put", "required": 2, "approvers": [ADA.verifier_key(), BEN.verifier_key()]}
    for name, expected, keys, since, operation in (
        ("approved", VALID, [ALIAS, BEN], 2, "put"),
        ("approved by too few", REFUSED, [ADA], 2, "put"),
        ("approved by a stranger", REFUSED, [ADA, EVE], 2, "put"),
        ("unapproved", REFUSED, [], 2, "put"),
        ("written before the rule", VALID, [], 4, "put"),
        ("a rule for deletes", VALID, [], 2, "delete"),
    ):
        journal = written({}, approvals={"since": since, "rules": [rule | {"operation": operation}]})
        prover = _signed(journal, map(_by, keys)) if keys else sealed(journal)
        for kind in ("current", "history"):
            yield receipt(f"{name}, {kind}", expected, claim(prover, kind))


def _demands():
    prover = _signed(written({}), [_by(ADA)])
    ada, ben, alias = (each.verifier_key() for each in (ADA, BEN, ALIAS))
    for name, expected, demand in (
        ("one of two", VALID, ["cars", [ada, ben]]),
        ("two of two", REFUSED, ["cars", [ada, ben], 2]),
        ("two, with one key listed twice", REFUSED, ["cars", [ada, alias, ben], 2]),
        ("none", REFUSED, ["cars", [ben], 0]),
        ("in capitals", REFUSED, ["CARS", [ben]]),
        ("by table id", REFUSED, [CARS, [ben]]),
        ("in another table", VALID, ["boats", [ben]]),
        ("in another ledger", VALID, ["cars", [ben], 1, "other"]),
        ("since this block", REFUSED, ["cars", [ben], 1, NAME, 2]),
        ("since a later block", VALID, ["cars", [ben], 1, NAME, 3]),
    ):
        for each in (claim(prover, "current"), block_claim(prover, 2)):
            yield receipt(f"the reader demands {name}, {each['kind']}", expected, each, signers=[demand])


def _erasures():
    for reason, expected in (("asked for", VALID), ("another reason", REFUSED)):
        journal = written({})
        seq = journal.erase(CARS, "k", 0)
        signature = _by(ADA)(erasure_statement(LEDGER.hex(), CARS, "k", [(0, 0)], reason, None))
        prover = sealed(rewrite_last(journal, info={"signed": {"signatures": [signature]}}))
        yield receipt(f"an erasure signed with {reason!r}", expected, block_claim(prover, seq))
