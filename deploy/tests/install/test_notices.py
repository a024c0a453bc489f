"""The third-party notices: what they list, and that they reach the packages."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

import pytest

from notices import Crate, MissingLicence, describe
from support import NOTICES, ROOT, run

STANDARD = {"Apache-2.0": "the Apache text", "MIT": "the MIT text"}


def texts_of(notices: str, component: str) -> str:
    """The texts that the entry of a component refers to."""
    entry = re.search(rf"^{re.escape(component)} \d.*\n((  .*\n)+)", notices, re.M)
    assert entry, f"{component} is not listed"

    _, *parts = re.split(r"^=+ Text (\d+) =+$", notices, flags=re.M)
    texts = dict(zip(parts[::2], parts[1::2], strict=True))
    return "".join(texts[number] for number in re.findall(r"Text (\d+):", entry[1]))


def test_they_hold_the_texts_of_crates_bundled_code_and_assets(notices: str) -> None:
    assert "Tokio Contributors" in texts_of(notices, "tokio")
    assert "Mozilla Public License" in texts_of(notices, "imbl")
    assert "disclaims copyright" in texts_of(notices, "SQLite")
    assert "OpenSSL" in texts_of(notices, "aws-lc-sys")
    assert "Microsoft" in texts_of(notices, "libmimalloc-sys")
    assert "SmartBear" in texts_of(notices, "Swagger UI")


def test_they_leave_out_what_is_not_in_the_program(notices: str) -> None:
    listed = set(re.findall(r"^(\S+) \d\S*\n  Licence: ", notices, re.M))
    assert "serde" in listed
    assert listed.isdisjoint({"hub-core", "proptest", "serde_derive", "cc"})
    assert str(Path.home()) + "/" not in notices


def test_a_crate_without_a_licence_file_gets_a_standard_text(tmp_path: Path) -> None:
    (tmp_path / "licenserc.toml").write_text("not a licence")
    (tmp_path / "bundled").mkdir()
    (tmp_path / "bundled/COPYING").write_text("that of bundled code")

    component = describe(Crate("bare", "1.0.0", "Zlib OR MIT", ["An Author"], tmp_path), STANDARD)
    assert component.texts == {"bundled/COPYING": "that of bundled code", "MIT": "the MIT text"}
    assert "Authors: An Author" in component.remarks


@pytest.mark.parametrize("licence", ["Zlib", "MIT OR ISC AND Zlib"])
def test_a_crate_whose_text_is_unknown_is_refused(licence: str, tmp_path: Path) -> None:
    with pytest.raises(MissingLicence, match=r"bare 1\.0\.0"):
        describe(Crate("bare", "1.0.0", licence, [], tmp_path), STANDARD)


@pytest.mark.skipif(os.environ.get("HUB_LONG") != "1", reason="builds the packages")
def test_each_archive_of_the_program_holds_them(program: Path, notices: str, tmp_path: Path) -> None:
    run(ROOT / "deploy/packages/build", "--binary", program, "--out", tmp_path, "--no-deb")

    for pattern, kind in [("*server*.whl", "zip"), ("*server*.tgz", "gztar"), ("*.tar.gz", "gztar")]:
        (archive,) = tmp_path.glob(pattern)
        folder = tmp_path / f"{archive.name}.unpacked"
        shutil.unpack_archive(archive, folder, kind)
        assert [path.read_text() for path in folder.rglob(NOTICES)] == [notices], archive.name
