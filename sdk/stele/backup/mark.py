"""The mark that tells a node that its database comes from a backup."""

RESTORE_MARK = "RESTORED"
"""An empty file among those of a restored database. It is deleted once the pause of expiry is recorded."""
