"""The Go module installs with `go get` once it has its path, and `handled_messages` can be carried over."""

import re
import shutil
import subprocess
import threading
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from go_project import GO_PROJECT, go, go_program
from support import ROOT, http, record_delivery, run, service

HOST = "git.example.test"
MODULE = f"{HOST}/hub/clients/go"

LIBRARY = f"""package library

import messagehub "{MODULE}"

func Refuse() error {{ return messagehub.Reject("from the library") }}
"""
SERVICE = f"""package main

import "{HOST}/library"

func main() {{ print(library.Refuse().Error()) }}
"""


def copy_checkout(folder):
    files = ["clients/go", "clients/tests/programs/go", "deploy/release/go_module.py", "docs/go.md"]
    folder.mkdir(exist_ok=True)
    run("cp", "--recursive", "--parents", *files, folder, cwd=ROOT)
    return folder


def rename(checkout, address):
    return run(checkout / "deploy/release/go_module.py", address)


@pytest.fixture(scope="module")
def renamed(tmp_path_factory):
    checkout = copy_checkout(tmp_path_factory.mktemp("renamed"))
    assert rename(checkout, f"https://{HOST}/hub") == MODULE
    return checkout


def save_files(manual, folder):
    for block in re.findall(r"```go\n(.*?)```", manual, re.S):
        path = folder / block.split()[1]
        path.parent.mkdir(exist_ok=True)
        path.write_text(block)


def use_libraries(project):
    """Those that .ci/go has installed."""
    for host, path in re.findall(r"^replace (\w+\.\S+) => (/\S+)", (GO_PROJECT / "go.mod").read_text(), re.M):
        if "/" not in host:
            go(project, "mod", "edit", f"-require={host}@v0.0.0", f"-replace={host}={path}")


class GitHost(SimpleHTTPRequestHandler):
    """Serves repositories as a proxy for HOST, because the path of a module cannot have a port."""

    def do_GET(self):
        url = urlsplit(self.path)
        if url.query != "go-get=1":
            self.path = url.path
            super().do_GET()
            return

        root = "/".join([HOST, *url.path.split("/")[1:2]])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f'<meta name="go-import" content="{root} git http://{root}.git">'.encode())


@contextmanager
def git_host(folder):
    """Yields the variables with which Go and Git reach only this server."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(GitHost, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        proxies = dict.fromkeys(["http_proxy", "https_proxy"], f"http://127.0.0.1:{server.server_port}")
        env = proxies | {"no_proxy": ""}
        env |= {name.upper(): value for name, value in env.items()}
        env |= {"GIT_ALLOW_PROTOCOL": "http", "GIT_CONFIG_GLOBAL": "/dev/null", "GIT_CONFIG_NOSYSTEM": "1"}
        try:
            yield env | {"GOPRIVATE": HOST, "GOINSECURE": HOST}
        finally:
            server.shutdown()


def publish(source, repository, tag):
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", f"--git-dir={repository}"]
    run("git", "init", "--bare", repository)
    for command in [["add", "."], ["commit", "--no-gpg-sign", "-m", tag], ["tag", "--no-sign", tag]]:
        run(*git, f"--work-tree={source}", *command, cwd=source)
    run(*git, "update-server-info")


def test_a_service_that_imports_only_a_library_gets_the_module_from_a_git_server(renamed, tmp_path):
    served, library, service = (tmp_path / name for name in ("served", "library", "service"))
    for folder in (served, library, service):
        folder.mkdir()
    (library / "library.go").write_text(LIBRARY)
    (service / "main.go").write_text(SERVICE)

    with git_host(served) as env:

        def get(folder, name, dependency):
            # Each has a cache of its own, so each asks the server.
            own = env | {"GOMODCACHE": f"{folder}-cache", "GOFLAGS": "-race -trimpath -modcacherw"}
            go(folder, "mod", "init", name)
            go(folder, "get", dependency, **own)
            return partial(go, folder, **own)

        publish(renamed, served / "hub.git", "clients/go/v0.6.0")
        get(library, f"{HOST}/library", MODULE)
        publish(library, served / "library.git", "v1.0.0")
        in_service = get(service, "service", f"{HOST}/library")

        in_service("build")
        assert f"{MODULE} v0.6.0" in in_service("list", "-m", "all").splitlines()

    assert subprocess.run(service / "service", capture_output=True).stderr == b"from the library"


def test_the_manual_and_the_test_programs_build_with_the_new_path(renamed, tmp_path):
    manual = (renamed / "docs/go.md").read_text()
    assert f"go get {MODULE}\n" in manual
    assert "third_party" not in manual

    save_files(manual, tmp_path)
    shutil.copytree(renamed / "clients/tests/programs/go", tmp_path, dirs_exist_ok=True)
    go(tmp_path, "mod", "init", "shop")
    go(tmp_path, "mod", "edit", f"-require={MODULE}@v0.0.0", f"-replace={MODULE}={renamed}/clients/go")
    use_libraries(tmp_path)

    go(tmp_path, "vet", "./...")
    assert run(Path(go_program()).with_name("gofmt"), "-l", tmp_path) == ""


@pytest.mark.parametrize(
    ("address", "root"),
    [
        ("https://github.com/acme/hub.git", "github.com/acme/hub"),
        ("git@github.com:acme/hub.git", "github.com/acme/hub"),
        ("ssh://git@git.example.com/acme/tools/hub.git", "git.example.com/acme/tools/hub.git"),
        ("git.example.com/acme/hub/", "git.example.com/acme/hub"),
    ],
)
def test_a_second_address_replaces_the_first(renamed, address, root, tmp_path):
    shutil.copytree(renamed, tmp_path, dirs_exist_ok=True)

    assert rename(tmp_path, address) == f"{root}/clients/go"

    assert [path for path in tmp_path.rglob("*") if path.is_file() and HOST in path.read_text()] == []


@pytest.mark.parametrize("address", ["hub", "https://localhost/hub", "https://git.example.com:8443/hub"])
def test_an_address_that_go_cannot_use_is_refused(address, tmp_path):
    with pytest.raises(AssertionError, match="is refused"):
        rename(copy_checkout(tmp_path), address)


def test_a_pool_of_pgx_does_not_compile_as_a_transaction(tmp_path):
    (tmp_path / "pool.go").write_text(
        'package pool\nimport "github.com/jackc/pgx/v4/pgxpool"\n'
        f'import messagehub "{go(ROOT / "clients/go", "list", "-m")}"\n'
        "var _ = messagehub.OutgoingPgx(new(pgxpool.Pool))"
    )

    with pytest.raises(AssertionError, match=r"pgxpool.Pool\) does not match messagehub.PgxTx"):
        go(GO_PROJECT, "build", tmp_path / "pool.go")


def sql_in(manual):
    [statement] = re.findall(r"```sql\n(.*?)```", manual, re.S)
    return statement


def test_a_message_in_handled_messages_is_not_handled_again_once_it_is_carried_over(
    server, database, tmp_path
):
    db, env = database
    db.execute("CREATE TABLE accounts (name TEXT)")
    db.execute(
        "CREATE TABLE handled_messages"
        " (id TEXT PRIMARY KEY, handled_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)"
    )
    old, new = record_delivery(server, "open", "Ada"), record_delivery(server, "open", "Bo")
    db.execute(f"INSERT INTO handled_messages (id) VALUES ('{old[0]['webhook-id']}')")

    with service(server, "go:push", tmp_path, **env) as target:
        for _ in range(2):
            db.execute(sql_in((ROOT / "docs/reference/go.md").read_text()))
        for headers, body in (old, new):
            assert http.post(f"{target.url}/messages", headers=headers, content=body).status_code == 204

    assert db.execute("SELECT name FROM accounts").fetchall() == [("Bo",)]
