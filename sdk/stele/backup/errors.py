"""The errors of backups and archives."""


class RepositoryFailed(Exception):
    """The directory or object store failed, or has unexpected contents."""


class RepositoryUnreachable(RepositoryFailed):
    """The object store does not answer."""


class BackupGone(RepositoryFailed):
    """A backup was deleted after it was listed."""


class BackupInvalid(Exception):
    """A file of a backup is missing or has changed since the backup was made."""


class BackupArchived(BackupInvalid):
    """A file of a backup is in an archive tier, so it cannot be read. That is no evidence of damage."""
