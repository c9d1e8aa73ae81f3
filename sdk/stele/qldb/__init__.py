"""Amazon QLDB's formats: Ion values, their hashes, and its journal's hash tree.

`ion` reads and writes values, `ion_hash` hashes them, `tree` combines hashes into digests and proofs, and
`commit_digest` is compared by a driver and a server at commit. `importing` moves an exported journal into
a cluster. Needs the extra `qldb`.
"""
