"""The `stele` command line.

`main` lists the commands, and imports only the one in use. Each subject has a package. All commands share
`process`, `options` and `terminal`.
"""
