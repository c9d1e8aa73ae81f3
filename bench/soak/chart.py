"""Draws values over the time of a soak as an SVG file, with its events marked."""

from collections.abc import Mapping, Sequence
from math import ceil, floor, log10

from bench.soak.record import Record
from chaos.report import svg

_LEFT, _RIGHT, _TOP, _BOTTOM = 60, 830, 105, 305
_POINTS_MAX = 400
_STYLE = (
    "text{font:12px sans-serif;fill:currentColor}.end{text-anchor:end}.middle{text-anchor:middle}"
    ".title{font-weight:bold}.paper{fill:#fff}.event{fill:#0001}.grid{stroke:#ddd}"
    "polyline{fill:none;stroke:currentColor;stroke-width:1.4}"
    ".s0{color:#0072b2}.s1{color:#d55e00}.s2{color:#009e73}.s3{color:#a4508b}"
)


def chart(
    title: str, lines: Mapping[str, Sequence[svg.Point]], record: Record, *, is_log: bool = False
) -> str:
    """Each point is seconds and a value. A long line is thinned to its peaks."""
    highest = max([2.0, *(value for points in lines.values() for _, value in points)])
    duration_s = max(record.elapsed_s, 1)
    ticks = [10.0**each for each in range(ceil(log10(highest)) + 1)] if is_log else _ticks(highest)

    def x(at_s: float) -> float:
        return _LEFT + (_RIGHT - _LEFT) * at_s / duration_s

    def y(value: float) -> float:
        share = log10(max(value, 1)) / log10(ticks[-1]) if is_log else value / ticks[-1]
        return _BOTTOM - (_BOTTOM - _TOP) * share

    parts = [svg.rectangle(0, 0, 900, 335, "paper"), svg.text(_LEFT, 20, title, "title")]
    for event in record.events:
        left = x(event.began_s)
        parts.append(svg.rectangle(left, _TOP, max(x(event.ended_s) - left, 2), _BOTTOM - _TOP, "event"))
        label = svg.text(left + 4, _TOP + 4, event.name, "")
        parts.append(f'<g transform="rotate(-60 {left:.1f} {_TOP})">{label}</g>')
    for tick in ticks:
        parts.append(svg.line(_LEFT, y(tick), _RIGHT, y(tick), "grid"))
        parts.append(svg.text(_LEFT - 6, y(tick) + 4, f"{tick:,g}", "end"))
    for minute in _ticks(duration_s / 60)[:-1]:
        parts.append(svg.text(x(minute * 60), _BOTTOM + 18, f"{minute:g} min", "middle"))
    for number, (name, points) in enumerate(lines.items()):
        stride = len(points) // _POINTS_MAX + 1
        peaks = (
            max(points[at : at + stride], key=lambda each: each[1]) for at in range(0, len(points), stride)
        )
        parts.append(svg.polyline([(x(at_s), y(value)) for at_s, value in peaks], f"s{number}"))
        parts.append(svg.text(_RIGHT + 10, _TOP + 12 + 18 * number, name, f"title s{number}"))
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 900 335"><style>{_STYLE}</style>'
    return "\n".join([head, *parts, "</svg>\n"])


def _ticks(highest: float) -> list[float]:
    """Round values from zero to just above `highest`."""
    unit = 10.0 ** floor(log10(highest))
    step = next(unit * each for each in (0.2, 0.5, 1, 2) if highest < 7 * unit * each)
    return [step * each for each in range(floor(highest / step) + 2)]
