"""Checks show their progress, and the time left, on standard error."""

from node.cli import checking


def play(monkeypatch, reports):
    now_s = 0
    monkeypatch.setattr(checking, "monotonic", lambda: now_s)
    with checking.show_progress() as show:
        for report in reports:
            show(*report)
            now_s += 1


def test_a_log_gets_a_line_each_minute(monkeypatch, capsys):
    blocks = [("blocks", done, 100) for done in range(100)]
    play(monkeypatch, blocks + [("rows", 10 * done, 40_000) for done in range(50)])
    assert capsys.readouterr() == (
        "",
        "blocks: 60 of 100, 0:00:40 left in this step\nrows: 200 of 40,000, 1:06:20 left in this step\n",
    )


def test_a_terminal_shows_the_time_left_at_once(monkeypatch, capsys):
    for name, value in {"FORCE_COLOR": "1", "TERM": "xterm", "COLUMNS": "120"}.items():
        monkeypatch.setenv(name, value)
    play(monkeypatch, [("blocks", 0, 10), ("blocks", 1, 10)])
    assert "blocks: 1 of 10, 0:00:09 left" in capsys.readouterr().err
