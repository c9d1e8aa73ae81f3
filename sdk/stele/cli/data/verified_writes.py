"""The options --verify and --receipt of the commands that write."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from cyclopts import Parameter

from stele.cli.options.connection import Flag, Session
from stele.cli.process.exits import InputError, complain
from stele.cli.proofs.verdicts import report_verified
from stele.client import BlockingClient, Committed, Written
from stele.common.outputs import check_output, output_file


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Proving:
    """Whether a write is verified, and where its receipt goes."""

    verify: Flag = False
    """Verify that the signed journal has the write. Without a key, trust the server's key on first use."""

    receipt: str | None = None
    """Verify the write, and save its receipt in this file."""

    @property
    def is_wanted(self) -> bool:
        return self.verify or self.receipt is not None

    @contextmanager
    def client(self, session: Session, ledger: str) -> Iterator[BlockingClient]:
        """Open a client that can verify the write, if that is wanted."""
        check_output(self.receipt, "a receipt")
        with session.open(first_use=self.is_wanted) as client:
            if self.is_wanted:
                session.trusted_key(client, ledger)
            try:
                yield client
            except KeyboardInterrupt:
                complain("the write may be committed: read the document's history before you repeat it")
                raise

    def report(self, session: Session, written: Written | Committed) -> None:
        """Save the receipt of a committed write, and say that the write was verified."""
        if self.is_wanted:
            report_verified(session, session.format)
        if self.receipt is not None and isinstance(written, Written):
            try:
                with output_file(self.receipt, "a receipt") as out:
                    out.write(written.receipt())
            except (InputError, OSError) as error:
                raise InputError(
                    f"the write is committed and verified, but its receipt was not saved: {error}. "
                    f"`stele receipt get --version {written.version}` gets it"
                ) from error


UNPROVED = Proving()
