"""Apply a folder of numbered SQL files to a ledger."""
