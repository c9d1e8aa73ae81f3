"""The recipients of an archive, which has one set of them at a time.

A segment does not show who can decrypt it. So each chain has one set of recipients, which is recorded before
its first segment, and a change begins a new chain. The leader serves only the registered chain, so the other
archivers notice the change before they get another write.

Release 0.7.0 neither writes nor reads these records, so its archivers can mix any chain. Such an archiver
takes a base when it joins a chain with other recipients. The chain is marked before that base is pruned.
"""

from __future__ import annotations

from stele.backup.archive import Archive
from stele.backup.chains import Chain
from stele.common.errors import UsageError
from stele.format.wording import plural

Names = tuple[str, ...]
"""Public keys, as in `Recipients.names`. Without any, the data is readable."""


class RecipientsOutdated(UsageError):
    """An archiver has other recipients than its archive, and may not change them."""

    def __init__(self, place: str, present: Names, own: Names) -> None:
        flags = " ".join(f"--recipient '{each}'" for each in present) or "--plain"
        change = "return to the given ones, add" if own else "be readable, add --plain"
        super().__init__(
            f"the archive in {place} now has other recipients than this archiver: start it again with "
            f"{flags} instead. Only if the archive is to {change} --earlier-recipients"
        )


def recipients_so_far(archive: Archive, chains: list[Chain]) -> list[Names]:
    """The sets of recipients that an archive has had, with the present one last. Raises RepositoryFailed."""
    recorded = archive.recorded_recipients()
    return [*archive.former_recipients(), *unrecorded_recipients(chains, recorded), *recorded.values()]


def unrecorded_recipients(chains: list[Chain], recorded: dict[str, Names]) -> list[Names]:
    """The recipients of the bases in chains of 0.7.0, oldest first."""
    return [base.backup.recipients for each in chains if each.id not in recorded for base in each.bases]


def is_new(own: Names, so_far: list[Names]) -> bool:
    """Whether recipients may replace the present ones without a confirmation.

    Earlier recipients may not, because a host with outdated settings would undo the change by a restart.
    """
    return own not in so_far or not so_far[-1]


def recipients_of_chain(archive: Archive, chain: Chain, recorded: dict[str, Names]) -> Names | None:
    """The recipients of all of a chain's bases and segments; None if it is not known to have only one set.

    Raises RepositoryFailed, and BackupInvalid if the newest segment is damaged.
    """
    names = recorded.get(chain.id, ())
    if archive.is_mixed(chain.id):
        return None
    if chain.end is not None and archive.read(chain.end).is_encrypted != bool(names):
        return None
    return names if all(each.backup.recipients == names for each in chain.bases) else None


def mark_if_mixed(archive: Archive, chain: Chain) -> None:
    """Mark a chain whose record is contradicted by one of its bases. Raises RepositoryFailed."""
    names = archive.recorded_recipients().get(chain.id)
    if names is not None and any(each.backup.recipients != names for each in chain.bases):
        archive.mark_mixed(chain.id)


def readable_warning(chain: str, count: int) -> str:
    return (
        f"the chain {chain} has {plural(count, 'segment')} without encryption, which anybody with access to "
        "the destination can read: see docs/operate/encryption.md#a-mixed-archive"
    )
