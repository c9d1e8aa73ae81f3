from node.restore.rehearsals import Rehearsal, read_rehearsals, recording


def test_a_torn_line_costs_only_itself(tmp_path):
    path, warnings = tmp_path / "rehearsals", []
    first, torn, last = (Rehearsal(name, "manifest", "digest", "until", "at") for name in "abc")
    with recording(path) as record:
        record(first)
        record(torn)
    path.write_bytes(path.read_bytes()[:-9])
    with recording(path) as record:
        record(last)
    assert (read_rehearsals(path, "s3://bucket/stele", warnings.append), warnings) == ([first, last], [])
