"""Errors of sources."""

from stele.client import Conflict, Unavailable
from stele.common.errors import InputError


class Gap(Conflict):
    """The ledger may lack changes that the database can no longer send.

    `is_rewound`: the database may have older contents than the ledger. `keeps_slot`: the slot can still be
    read, from `resume_lsn` or else from the ledger's position.
    """

    code = "source-gap"

    def __init__(
        self,
        reason: str,
        *,
        is_rewound: bool = False,
        keeps_slot: bool = False,
        resume_lsn: int | None = None,
    ) -> None:
        super().__init__(
            f"GAP: {reason}. Changes may be missing from the ledger. Find the cause, then run "
            "`stele source reconcile` to record the differences"
        )
        self.reason, self.is_rewound, self.resume_lsn = reason, is_rewound, resume_lsn
        self.keeps_slot = keeps_slot


class NotReady(InputError):
    """The database lacks settings, privileges or keys. `advice` has the SQL that fixes it."""

    code = "database-not-ready"

    def __init__(self, advice: list[str]) -> None:
        super().__init__("the database is not ready: follow the advice above, as its administrator")
        self.advice = advice


class Undecided(InputError):
    """Keys or columns look like secrets. The message has the options that decide about each."""

    code = "secrets-undecided"

    def __init__(self, questions: list[str]) -> None:
        super().__init__(f"start the source again with your decisions. {' '.join(questions)}")


class Superseded(Unavailable):
    """The position or the settings in the ledger have changed, and the source must read them again."""


class SettingsChanged(Superseded):
    """`stele source reconcile` or `remove` has changed the settings of a running source."""
