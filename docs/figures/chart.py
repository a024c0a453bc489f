"""Draws the rate against the handler's time."""

from pathlib import Path

import matplotlib
from matplotlib.figure import Figure

from .table import cell

COLORS = ["#0072b2", "#a6b8c7", "#e69f00"]


def draw(path: Path, names: list[str], rates: dict[int, list[float]]) -> None:
    """`rates` has, for each handler's time in ms, one rate for each name."""
    # Its own background keeps it readable on a dark page.
    figure = Figure(figsize=(8, 4), layout="constrained", facecolor="white")
    axes = figure.subplots()
    width = 0.84 / len(names)
    for index, name in enumerate(names):
        positions = [group + (index - (len(names) - 1) / 2) * width for group in range(len(rates))]
        heights = [row[index] for row in rates.values()]
        axes.bar_label(axes.bar(positions, heights, width, label=name, color=COLORS[index]), fmt=cell, size=9)
    axes.set_xticks(range(len(rates)), [f"{ms:,} ms" for ms in rates])
    axes.set(xlabel="handler's time", ylabel="messages delivered a second")
    axes.yaxis.set_major_formatter("{x:,.0f}")
    axes.spines[["top", "right"]].set_visible(False)
    figure.legend(loc="outside upper center", ncols=len(names), frameon=False)

    path.parent.mkdir(exist_ok=True)
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "figures"}):
        figure.savefig(path, metadata={"Date": None, "Creator": None})
