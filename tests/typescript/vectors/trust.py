"""Policies, checkpoints, consistency, and changes of keys."""

import json
from base64 import b64decode, b64encode
from dataclasses import replace
from itertools import combinations_with_replacement

from stele.format.key_statement import reset_log_text, set_log_text
from stele.format.note import SigningKey, sign_note
from stele.verify.note import ML_DSA_44, VerifierKey
from stele.verify.state_map import place_of
from tests.typescript.vectors.builders import (
    CARS,
    REMOVED,
    changed,
    claim,
    growth_path,
    receipt,
    sealed,
    written,
)
from tests.typescript.vectors.judge import REFUSED, VALID, Vector
from tests.verify import former_keys
from tests.verify.claims import COSIGNERS, REPLICAS
from tests.verify.cosigning import cosign
from tests.verify.journal import KEY, LEDGER, VERIFIER, Write
from tests.verify.key_ledger import cosigner_key, founded, invalid_statements, private
from tests.verify.test_succession import policy as founders_policy
from tests.verify.test_timestamp_tokens import Token, oversized

KEYS = f"log {VERIFIER}\n" + "".join(f"witness n{index} {key}\n" for index, key in enumerate(COSIGNERS))
TWO = f"{KEYS}group g 2 n0 n1 n2\nquorum g\n"
NESTED = f"{KEYS}group __proto__ any n0 n1\ngroup both all __proto__ n2\nquorum both\n"


def vectors():
    for group in (
        _policies,
        _checkpoints,
        _growth,
        _successions,
        _statements,
        _former_keys,
        _timestamps,
        _state_proofs,
    ):
        yield from group()


def _former_keys():
    for name, policy, members, is_valid in former_keys.cases():
        yield receipt(name, VALID if is_valid else REFUSED, members, policy)
    for name, policy, members, is_valid in former_keys.answers():
        yield Vector(
            name, VALID if is_valid else REFUSED, "answer", {"text": json.dumps(members), "policy": policy}
        )
    policy, members = former_keys.undated_answer()
    yield Vector(
        "undated answer of former keys", REFUSED, "answer", {"text": json.dumps(members), "policy": policy}
    )
    for line in former_keys.MALFORMED:
        yield Vector(f"policy with {line!r}", REFUSED, "policy", {"text": f"{TWO}{line}\n"})


def _timestamps():
    prover = sealed(written({}))
    head = {"size": prover.size, "root": prover.journal.root().hex(), "path": [], "note": prover.note}
    for name, expected, token in (
        ("of the receipt's checkpoint", VALID, Token(text=prover.note).encoded()),
        ("that is too large", REFUSED, oversized(prover.note)),
        ("without a token", REFUSED, bytes.fromhex("30053003020100")),
    ):
        timestamp = head | {"token": b64encode(token).decode()}
        yield receipt(f"timestamp {name}", expected, claim(prover, "current") | {"timestamp": timestamp})


def _state_proofs():
    # The root is divided once, and has a child without rows.
    journal = written()
    unused = place_of(LEDGER.hex(), "$tables@0", "cars")[0] >> 6 ^ 1
    keys = [key for key in map(str, range(30)) if place_of(LEDGER.hex(), CARS, key)[0] >> 6 != unused][:13]
    journal.append([Write(CARS, key, {}) for key in keys])
    true = claim(sealed(journal), "current", keys[0])
    state = true["proof"]["document"]["state"]
    shown, at = b64decode(state["siblings"]), 32 * (8 - b64decode(state["empty"])[0].bit_length())
    zeros = b64encode(shown[:at] + bytes(32) + shown[at:]).decode()
    yield receipt("state proof with an empty sibling", VALID, true)
    forged = changed(
        changed(true, "proof.document.state.empty", REMOVED), "proof.document.state.siblings", zeros
    )
    yield receipt("state proof that shows an empty sibling", REFUSED, forged)

    # The root is one bucket, and all its rows begin with the same bit.
    bit = place_of(LEDGER.hex(), "$tables@0", "cars")[0] >> 7
    key = next(key for key in keys if place_of(LEDGER.hex(), CARS, key)[0] >> 7 == bit)
    journal = written()
    journal.append([Write(CARS, key, {})])
    forged = changed(claim(sealed(journal), "current", key), "proof.document.state.bucket_depth", 1)
    yield receipt("state proof of an odd depth", REFUSED, forged)


def _policies():
    for name, text in {
        "k of n": TWO,
        "nested": NESTED,
        "with comments": f" # é\n\nlog\t{VERIFIER} https://log.example\nquorum none\n",
    }.items():
        yield Vector(f"policy {name}", VALID, "policy", {"text": text})
    for end in (
        "",
        "quorum n0",
        "quorum n9\n",
        "quorum constructor\n",
        "quorum n0 n1\n",
        "quorum n0\nquorum none\n",
        "require time\nquorum n0\n",
        "#\0\nquorum n0\n",
        "group none 1 n0\nquorum none\n",
        "group n0 1 n1\nquorum n0\n",
        *(
            f"group g {each}\nquorum g\n"
            for each in ("0 n0", "2 n0", "2 n0 n0", "all", "1 g", "0x1 n0", "1 none")
        ),
        f"witness alias {replace(COSIGNERS[0], name='alias')}\nquorum n0\n",
        f"witness w {VERIFIER}\nquorum w\n",
        f"log {COSIGNERS[0]}\nquorum none\n",
        f"witness w x{cosigner_key('w1')}\nquorum w\n",
    ):
        yield Vector(f"policy ending in {end!r}", REFUSED, "policy", {"text": KEYS + end})


def _checkpoints():
    prover = sealed(written({}))
    true, note = claim(prover, "current"), prover.journal.checkpoint()
    text = note.partition("\n\n")[0] + "\n"
    n0, n1, n2 = (cosign(note, each, timestamp_s=2**63 - 1) for each in REPLICAS)

    def alone(name=KEY.name):
        return f"log {replace(VERIFIER, name=name)}\nquorum none\n"

    for name, expected, policy, shown in (
        ("two of three", VALID, TWO, note + n0 + n2),
        ("one of three", REFUSED, TWO, note + n0),
        ("one replica twice", REFUSED, TWO, note + n0 + cosign(note, REPLICAS[0], timestamp_s=1)),
        ("both groups", VALID, NESTED, note + n1 + n2),
        ("one group", REFUSED, NESTED, note + n0 + n1),
        ("no log", REFUSED, TWO, f"{text}\n{n0}{n1}{n2}"),
        ("plain signatures of replicas", REFUSED, TWO, sign_note(text, KEY, *REPLICAS)),
        (
            "a cosignature of another size",
            REFUSED,
            TWO,
            note + n0 + n1 + cosign(prover.journal.checkpoint(2), REPLICAS[2], timestamp_s=1),
        ),
        ("a time out of range", REFUSED, TWO, note + n0 + cosign(note, REPLICAS[1], timestamp_s=2**63)),
        ("unknown cosigners", VALID, alone(), note + n0),
        ("too many signatures", REFUSED, alone(), note + n0 * 100),
        ("no last newline", REFUSED, alone(), note[:-1]),
        ("an impostor's log key", REFUSED, alone(), sign_note(text, SigningKey(KEY.name, private("eve")))),
        ("another origin", REFUSED, alone(), sign_note("x" + text, KEY)),
        ("an extension line", VALID, alone(), sign_note(text + "more\n", KEY)),
        ("a padded size", REFUSED, alone(), sign_note(text.replace("\n", "\n0", 1), KEY)),
        ("the key of a sibling ledger", VALID, alone("cluster/other"), note),
        ("the key of another cluster", REFUSED, alone("other/registry"), note),
        ("the key of a recreated ledger", REFUSED, alone(f"{KEY.name}.{'0' * 32}"), note),
    ):
        yield receipt(f"checkpoint with {name}", expected, changed(true, "proof.checkpoint", shown), policy)


def _growth():
    journal = written(*[{}] * 7)
    heads = [{"origin": KEY.name, "size": size, "root": journal.root(size).hex()} for size in range(1, 10)]
    for older, newer in combinations_with_replacement(heads, 2):
        path = growth_path(journal, older["size"], newer["size"])
        true, name = {"older": older, "newer": newer, "path": path}, f"growth {older['size']}-{newer['size']}"
        yield Vector(name, VALID, "growth", true)
        for where, value in (
            ("older.root", "00" * 32),
            ("newer.root", "00" * 32),
            ("newer.origin", "other"),
            ("newer.size", newer["size"] + 2**32),
            ("older.size", newer["size"] + 1),
            ("path", path[:-1] if path else [older["root"]]),
        ):
            yield Vector(f"{name} with another {where}", REFUSED, "growth", changed(true, where, value))


def _followed(name, keys, expected=VALID):
    """A valid vector may leave the policy as it is: both verifiers must arrive at the same one."""
    base = str(founders_policy(required=0)).removesuffix("quorum none\n")
    witnessed = f"witness w {cosigner_key('w1')}\ngroup r 2 cosigner0 cosigner1 cosigner2\n"
    grouped = "group r any cosigner0 cosigner1\ngroup w any cosigner2\n"
    policies = [
        founders_policy(),
        *(f"{base}{each}group g all r w\nquorum g\n" for each in (witnessed, grouped)),
    ]
    if expected == VALID:
        policies += [founders_policy(required=3), founders_policy((), 0), founders_policy(log="log2")]
    for number, policy in enumerate(policies):
        inputs = {
            "policy": str(policy),
            "exported": b"".join(keys.journal.export()).decode(),
            "notes": [*keys.notes],
        }
        yield Vector(f"keys {name}, policy {number}", expected, "succession", inputs)


def _statements():
    for fault, document in invalid_statements().items():
        keys = founded()
        keys.journal.append([Write(keys.table, "key", document)])
        keys.seal("n0", "n1", "n2", "w1")
        yield from _followed(f"with a refused statement ({fault})", keys)


def _successions():
    keys = founded()
    keys.add("n0b", "n0")
    keys.add("n3", second=VerifierKey("cluster/n3", ML_DSA_44, bytes(1_312)))
    keys.seal("n0", "n1", "n2", "w1")
    keys.journal.append(
        [Write(keys.journal.create_table("checkpoints"), "k", {"checkpoint": keys.notes.pop()})]
    )
    keys.rotate_log("log2")
    keys.retire("n1")
    keys.seal("n0b", "n2", "n3", "w1")
    spoiled = keys.notes[-1].partition("\n\n")[0] + "\n\n" + keys.notes[0].partition("\n\n")[2]
    keys.notes[:0] = ["no note", spoiled]
    yield from _followed("rotated", keys)
    retirement = keys.journal.blocks[-2]["revisions"][0]
    retirement["data"]["statement"] = ""
    yield from _followed("with an altered retirement", keys, REFUSED)
    del retirement["salt"], retirement["data"]
    yield from _followed("with a withheld retirement", keys, REFUSED)

    thief, honest = founded(), founded()
    thief.add("n9")
    thief.seal("n0", "n9")
    yield from _followed("added with a stolen log key", thief)
    honest.add("n3")
    honest.seal("n0", "n1", "n2", "w1")
    thief.notes = honest.notes
    yield from _followed("of another journal", thief, REFUSED)

    keys = founded()
    other = SigningKey(keys.log.name, private("log2"))
    keys.add("n0b")
    keys.retire("n1")
    keys.add("n1")
    keys.retire("n2b")
    keys.state(sign_note(set_log_text(other.verifier_key()), other))
    keys.seal("n0", "n1", "n2", "w1")
    yield from _followed("with invalid statements", keys)
    keys.log = keys.journal.key = other
    keys.state(sign_note(reset_log_text(other.verifier_key()), other))
    keys.seal("n0", "n1", "n2", "w1")
    yield from _followed("reset", keys)
