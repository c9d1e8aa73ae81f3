"""Programs that run with the code of a release. They import nothing of `tests`."""
