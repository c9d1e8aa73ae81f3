"""`stele backup`: backups and the log archive."""
