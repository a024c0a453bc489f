#!/usr/bin/env python3
"""Refuses a tag that does not match the versions and the changelog of this checkout.

If all match, it prints the notes of the release: its section of the changelog.
"""

from __future__ import annotations

import argparse
import re
import sys
from datetime import date
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# Where the version is written, and what stands before it at the start of its line.
VERSIONS = [
    ("Cargo.toml", 'version = "'),
    ("Cargo.lock", 'name = "message-hub"\nversion = "'),
    ("clients/python/pyproject.toml", 'version = "'),
    ("clients/typescript/package.json", '  "version": "'),
    ("clients/typescript/package-lock.json", '  "version": "'),
    ("deploy/docker/Dockerfile", "ARG VERSION="),
    ("deploy/helm/message-hub/Chart.yaml", "version: "),
    ("deploy/helm/message-hub/Chart.yaml", "appVersion: "),
]


def other_versions(root: Path, version: str) -> list[str]:
    """One line for each file that does not have this version."""
    problems = []
    for file, before in VERSIONS:
        found = re.search(rf'^{re.escape(before)}([^"\s]+)', (root / file).read_text("utf-8"), re.MULTILINE)
        if not found:
            problems.append(f"{file} has no line that starts with {before!r}")
        elif found[1] != version:
            problems.append(f"{file} has the version {found[1]}")
    return sorted(set(problems))


def newest_section(changelog: str) -> tuple[str, str]:
    """The heading and the text of the first version in the changelog."""
    found = re.search(r"^(## \d[^\n]*)(.*?)(?=^## |\Z)", changelog, re.MULTILINE | re.DOTALL)
    return (found[1], found[2].strip()) if found else ("", "")


def is_dated(heading: str, version: str) -> bool:
    start, _, day = heading.partition(" - ")
    try:
        return start == f"## {version}" and date.fromisoformat(day).isoformat() == day
    except ValueError:
        return False


def with_absolute_links(notes: str, files_url: str) -> str:
    """The page of a release is not in the repository's root, where the changelog's links start."""
    notes = notes.replace("](#", "](CHANGELOG.md#")
    return re.sub(r"\]\((?!\w+:)", lambda _: f"]({files_url}/", notes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tag", help="for example v1.2.3; it need not exist yet")
    parser.add_argument(
        "--repository", metavar="URL", help="the repository on GitHub, for links in the notes"
    )
    arguments = parser.parse_args()

    tag = arguments.tag
    if not re.fullmatch(r"v\d+\.\d+\.\d+", tag):
        sys.exit(f"{tag} is refused: the tag of a release looks like v1.2.3")

    version = tag.removeprefix("v")
    heading, notes = newest_section((ROOT / "CHANGELOG.md").read_text("utf-8"))

    problems = other_versions(ROOT, version)
    if not is_dated(heading, version):
        problems.append(f"CHANGELOG.md must begin with '## {version} - YYYY-MM-DD', not with '{heading}'")
    elif not notes:
        problems.append(f"CHANGELOG.md says nothing about {version}")
    if problems:
        sys.exit("\n- ".join([f"{tag} is refused:", *problems]))

    print(with_absolute_links(notes, f"{arguments.repository}/blob/{tag}") if arguments.repository else notes)


if __name__ == "__main__":
    main()
