"""The decoders take any input: they return a value or raise Refusal."""

import random
import struct
from contextlib import suppress

import pytest
from pygwire import messages as pg

from stele.gateway import binary
from stele.gateway.commands import command_of
from stele.gateway.errors import Refusal
from stele.gateway.messages import decode, startup_parameters
from stele.gateway.scanning import parameter_count, split
from stele.gateway.settings import HAS_TIMEOUT, Settings
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.tokens import tokenize

MESSAGES = [
    pg.Query("SELECT 'é'"),
    pg.Parse("s", "SELECT $1", [23, 0]),
    pg.Bind("p", "s", [1, 0, 0], [b"\0\0\0\1", None, b""], [1]),
    pg.Describe("S", "s"),
    pg.Execute("p", 7),
    pg.Close("P", "p"),
    pg.Sync(),
]
VALUES = {
    "bool": "t",
    "int8": "-7",
    "float4": "1.5",
    "numeric": "-12345.06700",
    "date": "2026-02-28",
    "timestamptz": "1999-12-31 23:59:59.500000+00",
    "interval": "-14 mons +3 days -04:05:06.700000",
    "time": "23:59:59.500000",
    "inet": "2001:db8::1/64",
    "_cidr": "{10.0.0.0/8,NULL}",
    "jsonb": '{"a": 1}',
    "uuid": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
    "_numeric": "{1.50,NULL}",
    "_text": r'{"a,\"b\\","NULL","",NULL}',
}


def damaged(chance, content):
    content = bytearray(content)
    for _ in range(chance.randint(1, 3)):
        at = chance.randint(0, len(content))
        piece = chance.choice([b"", b"\0", b"\xff" * 4, b"\x7f\xff", b"\x80", chance.randbytes(2)])
        content[at : at + chance.choice([0, len(piece), 1])] = piece
    return bytes(content)


@pytest.mark.parametrize("message", MESSAGES, ids=lambda each: type(each).__name__)
def test_a_damaged_message_is_refused_or_read_exactly(message):
    kind, chance = message.identifier.decode(), random.Random(1)
    assert decode(kind, message.encode()) == message
    for _ in range(2000):
        content = damaged(chance, message.encode())
        with suppress(Refusal):
            startup_parameters(content)
        with suppress(Refusal):
            assert decode(kind, content).encode() == content or kind == "E"  # A negative limit means none.


def test_a_negative_length_does_not_read_a_value_twice():
    values = struct.pack("!i4si", 4, b"abcd", -12)
    with pytest.raises(Refusal):
        decode("B", b"\0\0\0\0" + struct.pack("!H", 1000) + values + b"\0\0")


@pytest.mark.parametrize(("name", "text"), VALUES.items())
def test_a_damaged_binary_value_is_refused_or_is_a_text(name, text):
    content, chance = binary.encoder(name)(text), random.Random(2)
    assert binary.decode(name, content) == text
    for _ in range(1000):
        with suppress(Refusal):
            assert b"\0" not in binary.decode(name, damaged(chance, content)).encode()


def test_small_numerics_cannot_fill_the_memory():
    huge = struct.pack("!ihhHHH", 10, 1, 32767, 0, 0, 1)
    with pytest.raises(Refusal) as refused:
        binary.decode("_numeric", struct.pack("!iiIii", 1, 0, 1700, 100_000, 1) + huge * 100_000)
    assert refused.value.sqlstate == "54000"


@pytest.mark.parametrize(
    "first",
    [
        "a ';''$3'",
        'a ";""$3"',
        r"a E'\';$3'",
        r"like'\'",
        "a $$;$3$$",
        "a $x$ $$; $x$",
        "a$$ b$3",
        "a --;$3\n",
        "a €$3",
        "a $€$;$3$€$",
        "a €e'\\'",
        "a E'x'\n'\\';$3'",
        "a b'1;$3' <-- ;\n",
    ],
)
def test_quotes_and_comments_hide_semicolons_and_parameters(first):
    text = f"; /* ; /* ; */ ; */ {first};b $2;-- c"
    assert split(text) == [(text.index(first), first), (text.index("b $2"), "b $2")]
    assert parameter_count(text) == 2


def test_the_gateway_and_the_dialect_find_the_same_marks():
    chance, compared = random.Random(5), 0
    pieces = [*";;''\"\\ae€1.-<\n   ", "E'", "$$", "$€$", "$1", "$23", "/*", "*/", "--"]
    for _ in range(20_000):
        text = "".join(chance.choices(pieces, k=chance.randint(1, 9)))
        try:
            tokens = tokenize(text)
        except Invalid:
            continue
        before = [";", *[each.word for each in tokens]]
        starts = [
            each.at for word, each in zip(before, tokens[:-1], strict=False) if word == ";" != each.word
        ]
        assert [at for at, _ in split(text)] == starts, text
        assert parameter_count(text) == max([int(each[1:]) for each in before if each[:1] == "$"], default=0)
        compared += 1
    assert compared > 3000


@pytest.mark.parametrize("rest", ["'a", '"a', "E'a\\'", "$a$ b", "/* /* */", "$" + "1" * 5000])
def test_a_query_with_an_unreadable_token_is_refused(rest):
    with pytest.raises(Refusal):
        [parameter_count(each) for _, each in split(f"COMMIT; SELECT {rest}")]


def test_any_words_are_a_command_or_refused():
    chance = random.Random(3)
    firsts = "begin start commit rollback savepoint release set reset show discard deallocate close select"
    others = """to = , . ( ) ; ' " $$ /* */ -- - 1 $1 $0 'on' E'\\' all local session transaction time zone
        default isolation level read only and chain set_config version current_setting stele_receipt null
        true as :: é"""
    firsts, others = firsts.split(), others.split()
    accepted = 0
    for _ in range(10_000):
        text = " ".join([chance.choice(firsts), *chance.choices(others, k=chance.randint(0, 6))])
        with suppress(Refusal):
            accepted += sum(command_of(each) is not None for _, each in split(text))
    assert accepted > 500


def test_any_value_of_a_setting_is_taken_or_refused():
    defaults, changed, chance = Settings("me", has_policy=True).values.current, set(), random.Random(4)
    plausible = [
        "on",
        "off",
        "2",
        "5s",
        "error",
        "read committed",
        "escape",
        "LATIN1",
        "CET",
        "German",
        "other",
    ]
    for name, default in defaults.items():
        for text in [
            *plausible,
            *[damaged(chance, default.encode()).decode(errors="replace") for _ in range(50)],
        ]:
            settings = Settings("me", has_policy=True)
            try:
                settings.set(name, text)
            except Refusal:
                assert settings.values.current == defaults
                continue
            shown = settings.show(name)
            settings.set(name, shown)
            assert settings.values.current == {**defaults, name: shown} | (
                {HAS_TIMEOUT: "on"} if name == "statement_timeout" else {}
            )
            changed |= {name} if shown != default else set()
    # Other values of these would change how statements are read, or how their results are written.
    fixed = {"array_nulls", "bytea_output", "client_encoding", "DateStyle", "IntervalStyle", "lc_collate"}
    fixed |= {"lc_ctype", "server_encoding", "session_authorization", "standard_conforming_strings"}
    assert fixed <= defaults.keys() - changed
    assert changed >= {"application_name", "statement_timeout", "stele.cosigned", "transaction_isolation"}
