"""Which tags make a release, and what gets published."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
import yaml

from checkout import Checkout
from support import ROOT
from tag import VERSIONS, other_versions

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
VERSIONED = sorted({file for file, _ in VERSIONS})
CHART = f"message-hub-chart-{VERSION}.tar.gz"
NOTES = "### Added\n\n- [A page](docs/page.md#part), [below](#010), and [a site](https://example.com)."

CHECK = f"deploy/release/tag.py v{VERSION}"
PUBLISH = f"deploy/release/publish v{VERSION} packages"


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    """Ready to be released, with built files."""
    scripts = [f"deploy/release/{name}" for name in ("build", "publish", "tag.py")]
    checkout = Checkout(tmp_path, *scripts, *VERSIONED)
    write_changelog(checkout, f"## {VERSION} - 2030-01-31\n\n{NOTES}")
    checkout.sh(f"mkdir packages && cd packages && touch {CHART} && sha256sum {CHART} >SHA256SUMS")

    checkout.env |= {"GITHUB_SERVER_URL": "https://host.example", "GITHUB_REPOSITORY": "owner/name"}
    checkout.stand_in("gh", "cat")
    return checkout


def write_changelog(checkout: Checkout, newest: str) -> None:
    text = f"# Changelog\n\n{newest}\n\n## 0.1.0 - 2020-01-01\n\n- The first.\n"
    (checkout.root / "CHANGELOG.md").write_text(text)


def test_the_repository_has_one_version() -> None:
    assert other_versions(ROOT, VERSION) == []


def test_a_matching_tag_gives_its_section_of_the_changelog(checkout: Checkout) -> None:
    assert checkout.sh(CHECK) == NOTES + "\n"


@pytest.mark.parametrize("tag", [VERSION, f"v{VERSION}-rc1", "v99.0.0"])
def test_another_tag_is_refused(checkout: Checkout, tag: str) -> None:
    assert f"{tag} is refused" in checkout.sh(f"deploy/release/tag.py {tag}", expect=1)


def test_each_file_with_another_version_is_named(checkout: Checkout) -> None:
    for file in VERSIONED:
        path = checkout.root / file
        path.write_text(path.read_text().replace(VERSION, "0.0.1"))

    _, *problems = checkout.sh(CHECK, expect=1).splitlines()
    assert problems == [f"- {file} has the version 0.0.1" for file in VERSIONED]


@pytest.mark.parametrize(
    "newest",
    [
        f"## {VERSION} (unreleased)\n\n- New.",
        f"## {VERSION} - 2030-02-31\n\n- New.",
        f"## {VERSION} - 2030-01-31",
        f"## 99.0.0 (unreleased)\n\n- Newer.\n\n## {VERSION} - 2030-01-31\n\n- New.",
    ],
    ids=["unreleased", "no such day", "empty", "not the newest"],
)
def test_a_changelog_that_is_not_ready_stops_the_release(checkout: Checkout, newest: str) -> None:
    write_changelog(checkout, newest)

    assert "CHANGELOG.md" in checkout.sh(PUBLISH, expect=1)
    assert checkout.calls("gh") == []


def test_the_files_with_a_checksum_are_published_with_links_that_work(checkout: Checkout) -> None:
    (checkout.root / "packages/stray").touch()
    notes = checkout.sh(PUBLISH)

    (call,) = checkout.calls("gh")
    assert call.startswith(f"release create v{VERSION} --repo https://host.example/owner/name --verify-tag ")
    assert call.endswith(f" --notes-file - {CHART} SHA256SUMS")

    files = f"https://host.example/owner/name/blob/v{VERSION}"
    for link in (f"{files}/docs/page.md#part", f"{files}/CHANGELOG.md#010", "https://example.com"):
        assert f"]({link})" in notes


@pytest.mark.parametrize(
    "change",
    [f"echo more >>{CHART}", f"rm {CHART}", f"mv {CHART} other && sha256sum other >SHA256SUMS"],
    ids=["changed", "missing", "of another build"],
)
def test_other_files_are_not_published(checkout: Checkout, change: str) -> None:
    checkout.sh(f"cd packages && {change}")

    assert "deploy/release/publish: " in checkout.sh(PUBLISH, expect=1)
    assert checkout.calls("gh") == []


def test_a_build_leaves_a_folder_with_files_alone(checkout: Checkout) -> None:
    assert "is not empty" in checkout.sh("deploy/release/build packages", expect=1)


def test_only_the_job_that_publishes_may_write() -> None:
    granted: dict[str, object] = {}
    for path in (ROOT / ".github/workflows").iterdir():
        workflow = yaml.safe_load(path.read_text())
        assert workflow["permissions"] == {"contents": "read"}, path.name
        granted |= {
            name: job["permissions"] for name, job in workflow["jobs"].items() if "permissions" in job
        }

    assert granted == {"publish": {"contents": "write"}}
