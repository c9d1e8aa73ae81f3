from node.restore import rehearsals
from node.restore.rehearsals import Rehearsal, read_rehearsals, record, withdraw_bases


def test_a_torn_line_costs_only_itself(tmp_path):
    path, warnings = tmp_path / "rehearsals", []
    first, torn, last = (Rehearsal(name, "manifest", "digest", "until", "at") for name in "abc")
    record(path, first)
    record(path, torn)
    path.write_bytes(path.read_bytes()[:-9])
    record(path, last)
    assert (read_rehearsals(path, "s3://bucket/stele", warnings.append), warnings) == ([first, last], [])


def test_bases_keep_the_file_bounded_and_can_be_withdrawn(tmp_path, monkeypatch):
    monkeypatch.setattr(rehearsals, "_LINES_MAX", 3)
    path, whole = tmp_path / "rehearsals", Rehearsal("whole", "manifest", "digest", "until", "at")
    bases = [Rehearsal(name, "digest", "digest", "until", "at", is_base=True) for name in "abcde"]
    for each in [*bases[:4], whole, bases[4]]:
        record(path, each)
    assert len(path.read_bytes().splitlines()) == 3
    assert read_rehearsals(path, "s3://bucket/stele", print) == [bases[3], whole, bases[4]]
    withdraw_bases(path)
    assert read_rehearsals(path, "s3://bucket/stele", print) == [whole]
