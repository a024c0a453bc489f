"""Formats Markdown tables."""

from collections.abc import Iterable, Sequence

Row = Sequence[str | float]


def cell(value: str | float) -> str:
    """Rounds a number to three digits: no measurement is more exact."""
    return value if isinstance(value, str) else f"{float(f'{value:.3g}'):,.10g}"


def table(header: Row, rows: Iterable[Row]) -> str:
    first, *rest = (f"| {' | '.join(map(cell, row))} |" for row in [header, *rows])
    return "\n".join([first, "|---" * len(header) + "|", *rest])
