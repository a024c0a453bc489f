"""The snippets of the README and of the first guides, in a folder that has only what they ask for."""

import re

import pytest

from support import PACKAGES, PROJECT, ROOT, USER_ENV, Process, run

PRELUDE = """
trap 'kill -- -$$' ERR
await() { until "$@"; do sleep 0.1; done; }
dev() {
    "$@" --port 0 --no-demo --data "$(mktemp -d -p .)" >dev.log &
    await grep -qs Ctrl-C dev.log
    eval "$(grep 'export MESSAGE_HUB_' dev.log)"
    rm dev.log
}
"""
# What a reader does by hand, and free ports for the nodes.
FILLED_IN = [
    # .ci/run has built the program, and runs the tests.
    (r"^cargo run -- dev\b", "dev target/debug/message-hub dev"),
    (r"^cargo test .*", ""),
    (r"^((npx )?message-hub\S* dev\b.*)", r"dev \1"),
    (r"^export MESSAGE_HUB_TOKEN=….*", ""),
    (r"^(.*)# keeps running.*", r"\1 &"),
    (r"http://127.0.0.1:8200", "${MESSAGE_HUB_URL%%,*}"),
]


def to_script(text, folder):
    """Saves each file of a page. The script runs its commands, and waits for each output that it shows."""
    script = PRELUDE
    for language, block in re.findall(r"^```(\w*)\n(.*?)^```", text, re.M | re.S):
        if language in ("python", "ts"):
            (folder / block.split()[1]).write_text(block)
        elif language == "text":
            for line in block.splitlines():
                pattern = ".*".join(map(re.escape, line.split("…"))).replace("'", r"\x27")
                script += f"await grep -qP '{pattern}' output\n"
        elif language == "sh":
            for pattern, replacement in FILLED_IN:
                block = re.sub(pattern, replacement, block, flags=re.M)
            script += block
        else:
            assert language == "mermaid"

    # The last line bypasses tee, which may copy it only after the shell has exited.
    return f"exec > >(tee output)\n{script}\necho all done >&2"


def follow(text, folder):
    """Does what the text says, and fails unless each output that it shows appears."""
    script = to_script(text, folder)
    assert "await grep -qP" in script
    with Process(["bash", "-ec", script], folder, USER_ENV | {"PYTHONUNBUFFERED": "1"}) as reader:
        reader.expect("all done", timeout=540)


def section(page, heading):
    text = (ROOT / f"docs/{page}.md").read_text()
    return re.search(rf"^## {heading}\n(.*?)^## ", text, re.M | re.S)[1]


# What the reader of a page has: a built clone, or the packages.
FILES = {
    "README.md": {"clients": ROOT / "clients", "target/debug": PROJECT / "site/bin"},
    "docs/start.md": {"packages": PACKAGES},
}


@pytest.mark.parametrize("page", FILES)
def test_every_snippet_runs_and_prints_what_the_page_shows(page, tmp_path):
    for name, source in FILES[page].items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).symlink_to(source)

    follow((ROOT / page).read_text(), tmp_path)


@pytest.mark.parametrize("language", ["Python", "TypeScript"])
def test_the_guides_build_a_first_application(language, tmp_path):
    (tmp_path / "packages").symlink_to(PACKAGES)
    examples = [section(page, f"Example in {language}") for page in ("topics", "outbox", "sagas")]

    follow("".join([section("start", language), *examples]), tmp_path)


@pytest.mark.parametrize(
    ("page", "command"),
    [("python", ["pytest", "manual_test.py"]), ("typescript", ["node", "--test", "manual.test.mjs"])],
)
def test_the_test_in_the_manual_passes(page, command):
    text = (ROOT / f"docs/{page}.md").read_text()
    (PROJECT / command[-1]).write_text(re.search(r"## Test\n.*?```\w+\n(.*?)```", text, re.S)[1])
    assert re.search("1 passed|pass 1", run(*command, cwd=PROJECT))
