"""`stele period`, and the option --series of other commands."""
