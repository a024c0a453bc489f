"""The wallet service of docs/python.md and docs/typescript.md, with its sender and its test."""

import os
import re
import sys

import pytest

from support import PROJECT, ROOT, Process, run, unique_name


@pytest.mark.parametrize(
    ("page", "interpreter", "worker", "sender", "test"),
    [
        ("python", [sys.executable, "-u"], "wallet.py", "deposit.py", ["-m", "pytest"]),
        ("typescript", ["node", "--import=tsx"], "worker.ts", "deposit.ts", ["--test", "wallet.test.ts"]),
    ],
)
def test_the_wallet_takes_deposits(hub_server, page, interpreter, worker, sender, test):
    folder = PROJECT / unique_name()
    folder.mkdir()
    text = (ROOT / f"docs/{page}.md").read_text()
    for name, code in re.findall(r"```\w+\n(?:#|//) (\S+)\n(.*?)```", text, re.S):
        (folder / name).write_text(code)

    with Process([*interpreter, worker], folder, os.environ) as wallet:
        wallet.expect("The wallet is ready")
        assert run(*interpreter, sender, cwd=folder) == "25"

    assert re.search("1 passed|pass 1", run(*interpreter, *test, cwd=folder))
