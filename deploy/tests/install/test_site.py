"""`.ci/docs` builds a small manual, and refuses one with a mistake."""

from __future__ import annotations

from pathlib import Path

import pytest

from checkout import Checkout
from support import ROOT

FILES = {
    "CHANGELOG.md": "# Changelog\n",
    "clients/go/README.md": "# Go\n",
    "docs/README.md": "# Manual\n\n[News](../CHANGELOG.md#changelog), [API](../api/openapi.json)\n",
    "docs/SUMMARY.md": (
        "- [Manual](README.md)\n"
        "- [Changelog](../CHANGELOG.md)\n"
        "- [Example](../examples/characters/README.md)\n"
    ),
    "examples/characters/README.md": "# Example\n\n[Source](rules.ts)\n",
    "examples/characters/hub.yaml": "",
    "examples/characters/rules.ts": "",
    "examples/characters/wallet.py": "",
    "migrations/README.md": "# Migrations\n",
}


def append(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(text)


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    copied = (".ci/docs", "LICENSE", "api/openapi.json", "docs/book.toml", "docs/site.css")
    checkout = Checkout(tmp_path, *copied)
    checkout.stand_in(".ci/tool", f'bash "{ROOT}/.ci/tool" "$@"')
    for name, text in FILES.items():
        append(checkout.root / name, text)
    return checkout


def test_links_may_leave_the_folder_docs(checkout: Checkout) -> None:
    checkout.sh("bash .ci/docs")

    page = (checkout.root / "target/site/docs/README.html").read_text()
    assert 'href="../CHANGELOG.html#changelog"' in page


@pytest.mark.parametrize(
    ("page", "text", "complaint"),
    [
        pytest.param("README.md", "[a](gone.md)", "docs/gone.md", id="no such page"),
        pytest.param("README.md", "[a](../CHANGELOG.md#gone)", "CHANGELOG.md#gone", id="no such anchor"),
        pytest.param("README.md", "[a](../migrations)", "site/migrations", id="not on the site"),
        pytest.param("reference/new.md", "# New", "new.md is missing from", id="not in the contents"),
    ],
)
def test_a_mistake_is_named(checkout: Checkout, page: str, text: str, complaint: str) -> None:
    append(checkout.root / "docs" / page, text)

    assert complaint in checkout.sh("bash .ci/docs", expect=1)
