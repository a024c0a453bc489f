"""The project that .ci/go has built from docs/go.md and programs/go."""

from functools import cache

from support import CACHE, PROJECT, ROOT, USER_ENV, run

GO_PROJECT = PROJECT / "go"
# The settings of .ci/go, which has compiled the standard library with them.
GO_ENV = USER_ENV | {
    "GOCACHE": str(CACHE / "go-build"),
    "GOFLAGS": "-race -trimpath",
    "GOPROXY": "off",
    "GOTOOLCHAIN": "local",
    "CGO_ENABLED": "1",
    "CC": "cc",
}


@cache
def go_program():
    return run("bash", ".ci/tool", "go", cwd=ROOT)


def go(folder, *arguments, **env):
    return run(go_program(), *arguments, cwd=folder, env=GO_ENV | env)
