"""A copy of a few files of the repository, whose scripts run with stand-ins for other programs."""

from __future__ import annotations

import os
from pathlib import Path

from support import run


class Checkout:
    def __init__(self, folder: Path, *files: str) -> None:
        self.root = folder / "checkout"
        self.programs = folder / "programs"
        self.log = folder / "calls"
        self.env = {
            "PATH": f"{self.programs}:{os.environ['PATH']}",
            "GIT_CEILING_DIRECTORIES": str(folder),
            "MESSAGE_HUB_RELEASED": "",
            "MESSAGE_HUB_RELEASES": "",
        }

        self.root.mkdir()
        self.programs.mkdir()
        self.log.touch()
        run("cp", "--parents", *files, self.root)

    def stand_in(self, program: str, commands: str = "") -> None:
        """Replaces a program on PATH or, given a path, a script. Its calls are recorded."""
        path = self.root / program if "/" in program else self.programs / program
        path.parent.mkdir(exist_ok=True)
        path.write_text(f'#!/usr/bin/env bash\necho "{program} $*" >>"{self.log}"\n{commands}\n')
        path.chmod(0o755)

    def calls(self, program: str) -> list[str]:
        """The arguments of each call of a stand-in."""
        calls = (line.partition(" ") for line in self.log.read_text().splitlines())
        return [arguments for name, _, arguments in calls if name == program]

    def sh(self, commands: str, expect: int = 0) -> str:
        return run("bash", "-euc", commands, cwd=self.root, env=self.env, expect=expect)
