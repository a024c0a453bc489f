"""The command line."""

import argparse
import shutil
from dataclasses import dataclass
from pathlib import Path

from .processes import run

ROOT = Path(__file__).parents[2]


@dataclass(frozen=True)
class Program:
    path: Path
    name: str


@dataclass(frozen=True)
class Options:
    program: Program
    against: Program | None
    restate: Program | None
    receiver: Path
    database_url: str | None
    sections: tuple[str, ...]
    chart: Path
    quick: bool

    @property
    def hubs(self) -> list[Program]:
        return [self.program, self.against] if self.against else [self.program]

    @property
    def programs(self) -> list[Program]:
        return [*self.hubs, self.restate] if self.restate else self.hubs

    def seconds(self, full: int) -> int:
        return 1 if self.quick else full


def executable(text: str) -> Path:
    if found := shutil.which(text):
        return Path(found).resolve()
    raise argparse.ArgumentTypeError(f"{text} is not a program; see 'Measure' in docs/performance.md")


def identify(path: Path, product: str) -> Program:
    return Program(path, f"{product} {run(path, '--version').split()[1]}")


def parse_options(sections: list[str]) -> Options:
    parser = argparse.ArgumentParser("figures", description="Measures the figures of docs/performance.md.")
    add = parser.add_argument
    add("program", type=executable, help="the message-hub to measure")
    add("--against", type=executable, metavar="OLD", help="another message-hub to compare it with")
    add("--restate", type=executable, metavar="PROGRAM", help="a restate-server to compare it with")
    add("--database-url", metavar="URL", help="PostgreSQL on loopback; databases are created there")
    receiver = ROOT / "target/dist/examples/receiver"
    add("--receiver", type=executable, default=str(receiver), help="the example `receiver` of hub-devtools")
    add("--only", action="append", choices=sections, help="a section to measure; may be repeated")
    add("--quick", action="store_true", help="try everything briefly, and write the chart to target/")
    given = parser.parse_args()
    return Options(
        program=identify(given.program, "Message Hub"),
        against=given.against and identify(given.against, "Message Hub"),
        restate=given.restate and identify(given.restate, "Restate"),
        receiver=given.receiver,
        database_url=given.database_url,
        sections=tuple(given.only or sections),
        chart=ROOT / ("target" if given.quick else "docs/images") / "handler-time.svg",
        quick=given.quick,
    )
