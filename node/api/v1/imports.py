"""Import of a ledger's exported journal, for example from another cluster."""

from __future__ import annotations

import asyncio
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta, Raw

from node import limits
from node.api.edge.answers import WholeAnswer, answer_struct
from node.api.edge.bodies import Bodies
from node.api.edge.gate import Gate
from node.api.edge.parameters import Query
from node.api.edge.route import NDJSON, Call, Content, Header, Routes
from node.problems import Problem
from node.service.writer import Writer, committed, refusal
from node.upkeep.expiry_pause import ExpiryPause
from stele.verify.chain import Chain
from stele.verify.errors import VerificationError
from stele.wire.ledgers import Imported
from storage.commands import Import, ImportedBlock, ImportedRevision
from storage.outcomes import Refused

STEP_ROWS_MAX = 1_000
STEP_SIZE_BYTES_MAX = 3 << 20
"""The blocks of an import share a command up to these sizes. A larger block gets a command of its own."""

ROUTES = Routes("ledgers", "/v1/ledgers")

_MOVE = Header(
    "Stele-Move",
    "With `finish`: the ledger has moved here with all its holds, so expiry is not paused.",
    "^true$",
    "true",
)


class ImportQuery(Query, kw_only=True, frozen=True):
    finish: Annotated[
        bool, Meta(description="These are the last blocks. The ledger accepts other writes afterwards.")
    ] = False
    index: Annotated[
        bool, Meta(description="Build the indexes from now on, so that no write waits for them at the end.")
    ] = False


class _Revision(msgspec.Struct, frozen=True):
    leaf: Raw
    salt: str = ""
    data: Raw = Raw()
    erased: int | None = None


class _Header(msgspec.Struct, frozen=True):
    kind: str
    ledger: str
    seq: int


class _Line(msgspec.Struct, frozen=True):
    """A block in an export."""

    header: Raw
    info: Raw
    revisions: list[_Revision]


class _Parsed(NamedTuple):
    number: int
    text: bytes
    block: _Line
    header: _Header


_decode_line = msgspec.json.Decoder(_Line).decode
_decode_header = msgspec.json.Decoder(_Header).decode


@ROUTES(
    "POST",
    "/{ledger}/import",
    "The blocks are imported.",
    permission="define",
    headers=(_MOVE,),
    body=Content(NDJSON),
    body_size_bytes_max=limits.IMPORT_SIZE_BYTES_MAX,
    problems=("import-refused", "ledger-limit"),
)
async def import_blocks(
    call: Call, query: ImportQuery, bodies: Bodies, writer: Writer, gate: Gate, pause: ExpiryPause
) -> WholeAnswer[Imported]:
    """Import blocks of an exported journal, one a line.

    Blocks keep their ids, times and hashes. The first block creates the ledger, which accepts other writes
    after a request with `finish`, whose last block must be the ledger's last one. Blocks that exist already
    are skipped, so requests can be repeated. All hashes are verified, as is the state that each seal commits
    to. The export may lack later holds, so the ledger's expiry waits for POST /v1/cluster/expiry/resume.
    """
    (ledger,) = call.names
    call.tx = None
    if call.header(_MOVE.name) not in (None, "true"):
        raise Problem("invalid-header", f"{_MOVE.name} must be true, or left out", field=_MOVE.name)
    lines = _parsed(await bodies.read(call))
    await asyncio.to_thread(_verify, ledger, lines)
    pending: list[ImportedBlock] = []
    size_bytes, rows, seq = 0, 0, 0
    last_seq: int | None = None

    async def commit(*, finish: bool = False, index: bool = False) -> int:
        """Commit the pending blocks; return the number of the last one."""
        await gate.check(call)
        nonce = writer.stamps.salt() if finish else b""
        command = Import(ledger, tuple(pending), finish, b"", nonce, index)
        outcome = await writer.acts.submit_import(
            command, call.principal.name, lambda: gate.check_known(call)
        )
        if finish and isinstance(outcome, Refused) and _lacks_contents(writer, ledger):
            # A repeated import skips the blocks that exist, so it cannot add their contents.
            cure = "and import the new file into another cluster, because this copy cannot be finished"
            raise Problem("import-refused", f"{outcome.detail}, {cure}")
        return committed(writer.accepted(command, outcome)).seq

    for number, line, parsed, header in lines:
        block, last_seq = await _block(call, bodies, parsed, number), header.seq
        if header.kind == "genesis":
            await _check_id(writer, ledger, header.ledger)
        size_bytes, rows = size_bytes + len(line), rows + 1 + len(block.revisions)
        # An erasure is committed alone, because `apply` bounds the revisions that an entry may look up.
        if pending and (exceeds_step(writer, size_bytes, rows) or header.kind == "erasure"):
            seq = await commit()
            pending, size_bytes, rows = [], len(line), 1 + len(block.revisions)
        pending.append(block)
        if header.kind == "erasure":
            seq = await commit()
            pending, size_bytes, rows = [], 0, 0
    if pending:
        seq, pending = await commit(), []
    if query.index:
        seq = await commit(index=True)
    if query.finish:
        if last_seq is not None:
            _check_end(writer, ledger, last_seq)
        if call.header(_MOVE.name) is None:
            await writer.reads.strong()
            await pause.pause_import(ledger, call.principal.name)
        seq = await commit(finish=True)
    return answer_struct(Imported(size=seq + 1))


def exceeds_step(writer: Writer, size_bytes: int, rows: int) -> bool:
    """Whether blocks of this size are too many for one command of an import."""
    portion = writer.committer.pacing.portion
    return size_bytes > portion(STEP_SIZE_BYTES_MAX) or rows > portion(STEP_ROWS_MAX)


def _parsed(body: bytes) -> list[_Parsed]:
    """The blocks in a body. Raises Problem (invalid-json)."""
    found = []
    for number, line in enumerate(body.splitlines(), start=1):
        if not line.strip():
            continue
        try:
            block = _decode_line(line)
            found.append(_Parsed(number, line, block, _decode_header(block.header)))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise Problem("invalid-json", f"line {number} is not an exported block: {error}") from error
    return found


def _verify(ledger: str, lines: list[_Parsed]) -> None:
    """Raise Problem (import-refused) for blocks that `stele verify` would reject.

    `apply` checks them against the ledger's state, but ignores members that it does not need.
    """
    if not lines:
        return
    first = lines[0].header
    chain = Chain(first.ledger, ledger, first_seq=first.seq, history=False)
    for each in lines:
        try:
            chain.append(each.text)
        except VerificationError as error:
            raise Problem("import-refused", f"line {each.number}: {error}") from error


def _lacks_contents(writer: Writer, ledger: str) -> bool:
    """Whether revisions were imported without content, and the blocks said to erase them did not do so."""
    state = writer.store.machine.ledgers.get(ledger)
    return state is not None and state.row.awaited > 0 and state.row.awaits < state.size


async def _check_id(writer: Writer, ledger: str, ledger_id: str) -> None:
    """Raise Problem if `ledger_id` belongs to another ledger."""
    await writer.reads.strong()
    taken = writer.store.machine.refusal_of_id(ledger, ledger_id, {})
    if taken is not None:
        raise refusal(taken)


def _check_end(writer: Writer, ledger: str, last_seq: int) -> None:
    """Raise Problem if a ledger that is being imported has blocks after the last one of the request."""
    info = writer.store.ledger(ledger)
    if info is not None and info.importing and info.size > last_seq + 1:
        detail = (
            f"ledger {ledger!r} has blocks up to {info.size - 1} of an import that was interrupted, and this "
            f"one ends with block {last_seq}: repeat the other import, or use another cluster"
        )
        raise Problem("import-refused", detail)


async def _block(call: Call, bodies: Bodies, line: _Line, number: int) -> ImportedBlock:
    revisions = []
    for each in line.revisions:
        payload = bytes(each.data)
        if payload and await bodies.canonical(call, payload, limits.DOCUMENT_SIZE_BYTES_MAX) != payload:
            raise Problem("invalid-json", f"line {number} has a document that is not in canonical form")
        try:
            salt = bytes.fromhex(each.salt)
        except ValueError as error:
            raise Problem("invalid-json", f"line {number} has a salt that is not hexadecimal") from error
        if each.erased is None and not salt:
            raise Problem(
                "invalid-json",
                f"line {number} lacks contents: export again with the permission to read all tables",
            )
        revisions.append(ImportedRevision(bytes(each.leaf), salt, payload, each.erased))
    return ImportedBlock(bytes(line.header), bytes(line.info), tuple(revisions))
