"""The README and the five first pages, pasted in order, by a user who has only a built clone."""

import os
import re
import shutil

import pytest

from support import PROJECT, ROOT, USER_ENV, Process

# The pages install packages several times. On a slow machine beside the other tests, that takes minutes.
TIMEOUT = 1200
# One node: on a busy machine, the heartbeats of three would leave no processor time to the reader's commands.
PRELUDE = """
trap 'kill -- -$$' ERR
await() { until "$@"; do sleep 0.1; done; }
dev() {
    if [ -n "${DEV_URL-}" ]; then return; fi
    target/debug/message-hub dev --port 0 --nodes 1 --no-demo --data "$(mktemp -d -p .)" >dev.log &
    disown
    await grep -qs Ctrl-C dev.log
    DEV_URL=$(grep -oP 'MESSAGE_HUB_URL=\\K[^,]+' dev.log)
}
"""
# The first terminal, and a free port. .ci/run has built the program, and runs the tests.
FILLED_IN = [
    (r"^cargo run -- dev\b", "dev"),
    (r"^cargo test .*", ""),
    (r"http://127.0.0.1:8200", "$DEV_URL"),
]

# Goes on from docs/sagas.md, with what that page only claims. Order 4 is compensated by then.
SECOND_CHECKOUT = """
```sh
has_new_saga() { [ "$(web review 4)" != "$OLD" ]; }
has_late_signal() { message-hub sagas get "$OLD" --output json | grep -q late_signal; }

OLD=$(web review 4)
web checkout 4; web checkout 4
await has_new_saga
NEW=$(web review 4)
web approve 4 "$OLD"
await has_late_signal
message-hub sagas get "$NEW" --output json | grep -qv '"signal":'

webhook "$NEW" ch_5
web approve 4 "$NEW"
```

```text
Courier: order 4, paid with ch_5
Mail: order.completed 4
```

```sh
[ "$(message-hub sagas list --key order-4 --output json | grep -o '"id":' | wc -l)" = 2 ]
webhook "$(web review 3)" ch_3
```
"""


def to_script(text):
    """Saves the files of the text and runs its commands. Waits for each output that it shows."""
    script = PRELUDE
    for language, block in re.findall(r"^```(\w*)\n(.*?)^```", text, re.M | re.S):
        if language in ("python", "ts"):
            script += f"cat >{block.split()[1]} <<'END'\n{block}END\n"
        elif language == "text":
            for line in block.splitlines():
                pattern = ".*".join(map(re.escape, line.split("…"))).replace("'", r"\x27")
                script += f"await grep -qP '{pattern}' \"$OUTPUT\"\n"
        elif language == "sh":
            for pattern, replacement in FILLED_IN:
                block = re.sub(pattern, replacement, block, flags=re.M)
            script += block
        else:
            assert language == "sql"

    # The last line bypasses tee, which may copy it only after the shell has exited.
    return f'exec > >(tee "$OUTPUT")\n{script}\necho all done >&2'


def follow(text, home):
    """Does what the text says, and fails unless each output that it shows appears. Returns all output."""
    clone = home / "clone"
    for sdk in ("clients/python", "clients/typescript"):
        shutil.copytree(ROOT / sdk, clone / sdk, ignore=shutil.ignore_patterns("node_modules", "dist"))
    (clone / "target/debug").mkdir(parents=True)
    (clone / "target/debug/message-hub").symlink_to(PROJECT / "site/bin/message-hub")

    script = to_script(text)
    assert "await grep -qP" in script

    env = {name: value for name, value in USER_ENV.items() if not name.startswith("MESSAGE_HUB_")}
    env |= {"PYTHONUNBUFFERED": "1", "OUTPUT": os.fspath(home / "output")}
    env |= {"XDG_CONFIG_HOME": os.fspath(home / "config")}
    with Process(["bash", "-ec", script], clone, env) as reader:
        reader.expect("all done", timeout=TIMEOUT)
        assert "Traceback" not in reader.output()
    return (home / "output").read_text()


def page(name, *, without=()):
    """A page of the manual, without the sections that have these headings."""
    sections = re.split(r"^(?=## )", (ROOT / f"docs/{name}.md").read_text(), flags=re.M)
    return "".join(one for one in sections if one.splitlines()[0].removeprefix("## ") not in without)


@pytest.mark.timeout(TIMEOUT + 60)
@pytest.mark.parametrize(
    ("language", "other"),
    [("Python", "TypeScript"), pytest.param("TypeScript", "Python", marks=pytest.mark.extended)],
)
def test_the_readme_and_the_guides_build_a_first_application(language, other, tmp_path):
    # The receiver for curl has a fixed port, so only one of the two tests starts it.
    skipped = [other, f"Example in {other}", "Stop everything", *(["curl"] if other == "Python" else [])]
    pages = [page(name, without=skipped) for name in ("start", language.lower(), "topics", "outbox", "sagas")]
    stop = page("start").partition("## Stop everything")[2]

    output = follow("".join([(ROOT / "README.md").read_text(), *pages, SECOND_CHECKOUT, stop]), tmp_path)

    # The webhook of ch_3 came again after its compensation.
    assert re.findall(r"Provider: refund (\w+)", output) == ["ch_3", "ch_4"]
    assert re.findall(r"Courier: order (\d+)", output) == ["2", "4"]
