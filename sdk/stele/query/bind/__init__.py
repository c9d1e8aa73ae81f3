"""What names and operators mean in a dialect, and which uses of them are refused. Sees no rows."""
