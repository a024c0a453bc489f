#!/usr/bin/env python3
"""Gives the Go module the path under which `go get` finds it at the address of this repository.

It also changes the imports of the manual and the tests, and the manual's commands to install the module.
"""

from __future__ import annotations

import argparse
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FOLDER = "clients/go"
PACKAGE = "messagehub"

ADDRESS = re.compile(
    r"(?:(?:https?|ssh)://(?:[\w.-]+@)?|[\w.-]+@(?=[^/]+:)|)"
    r"(?P<host>[a-z0-9-]+(?:\.[a-z0-9-]+)+)(?:/|:(?!\d+/))"
    r"(?P<path>\w[\w.~-]*(?:/\w[\w.~-]*)*)/?",
    re.ASCII,
)
# Go knows that these hosts have Git, and refuses the suffix that tells it so for others.
KNOWN_HOSTS = ("github.com", "bitbucket.org")

INSTALL = """Add the module to your project:

```sh
go mod init shop    # unless you have a module
go get {module}
```
"""


def module_path(address: str) -> str:
    found = ADDRESS.fullmatch(address)
    if not found:
        sys.exit(f"{address} is refused: an address looks like https://HOST/OWNER/NAME, and has no port")

    host, path = found["host"], found["path"]
    if host in KNOWN_HOSTS:
        path = path.removesuffix(".git")
    return f"{host}/{path}/{FOLDER}"


def with_import(source: str, old: str, new: str) -> str:
    """The import is named, because the path does not end with the package's name.

    It gets a group of its own, so that gofmt need not sort it.
    """
    line = rf'^\t(?:{PACKAGE} )?"{re.escape(old)}"\n(\t)?'
    named = f'\t{PACKAGE} "{new}"\n'
    return re.sub(line, lambda found: named + ("\n\t" if found[1] else ""), source, flags=re.MULTILINE)


def with_install(manual: str, old: str, new: str) -> str:
    """Replaces the first block of commands, and the line that introduces it."""
    manual, count = re.subn(
        r"^[^\n]+\n\n```sh\n.*?^```\n", INSTALL.format(module=new), manual, count=1, flags=re.M | re.DOTALL
    )
    if not count:
        sys.exit("docs/go.md has no commands to install the module")
    return manual.replace(f"go doc -all {old}", f"go doc -all {new}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", help="as for `git clone`, such as https://git.example.com/acme/hub.git")
    new = module_path(parser.parse_args().address)

    go_mod, manual = ROOT / FOLDER / "go.mod", ROOT / "docs/go.md"
    first_line, _, rest = go_mod.read_text("utf-8").partition("\n")
    old = first_line.removeprefix("module ")

    # Nothing is written until all changes are known.
    sources = [manual, *(ROOT / "clients/tests/programs/go").rglob("*.go")]
    texts = {path: with_import(path.read_text("utf-8"), old, new) for path in sources}
    texts[manual] = with_install(texts[manual], old, new)
    texts[go_mod] = f"module {new}\n{rest}"

    for path, text in texts.items():
        path.write_text(text, "utf-8")
    print(new)


if __name__ == "__main__":
    main()
