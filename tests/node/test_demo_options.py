"""`steled demo` refuses options before it starts a node."""

from pathlib import Path

import pytest

from tests.node.test_config import steled


@pytest.mark.parametrize(
    ("options", "code", "said"),
    [
        (["--data", "{}/file"], 1, "data: {}/file cannot be used"),
        (["--data", "{}/new", "--ready-file", "{}/nowhere/ready"], 1, "ready_file: {}/nowhere/ready cannot"),
        (["--data", "{}/new", "--ready-file", "{}"], 1, "ready_file: {} cannot"),
        (["--data", "{}/new", "--seal-interval-s", "-1"], 2, "seal_interval_s: must be"),
        (["--data", "{}/new", "--nodes", "0"], 2, "nodes: must be"),
        (["--data", "{}/new", "--port", "0"], 2, "port: must be 1 to"),
        (["--data", "{}/new", "--postgres-port", "65536"], 2, "postgres_port: must be"),
        (["--data", "{}/new", "--colour", "red"], 2, "Unknown option"),
    ],
)
def test_a_demo_that_cannot_run_says_why_and_starts_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], options: list[str], code: int, said: str
) -> None:
    (tmp_path / "file").write_text("")
    (tmp_path / "new").mkdir()
    arguments = [option.format(tmp_path) for option in options]
    assert steled("demo", *arguments) == code
    assert said.format(tmp_path) in capsys.readouterr().err
    assert not list(tmp_path.glob("new/n*"))
