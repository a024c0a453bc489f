"""Clients that are generated with the commands of docs/clients.md, from the document that the hub serves."""

import os
import re
import shlex
import shutil
from pathlib import Path

from support import ROOT, http, http_server, run

HERE = Path(__file__).parent
MANUAL = (ROOT / "docs/clients.md").read_text()


def generate(language, server, folder):
    (folder / "hub.json").write_bytes(http.get(f"{server.url}/openapi.json").content)
    command = re.search(rf"\| {language} \| `(openapi-generator-cli .*?)`", MANUAL)[1]
    run(*shlex.split(command), cwd=folder)
    return folder / "hub"


def test_the_go_client(server, libraries, tmp_path):
    module = generate("Go", server, tmp_path)
    shutil.copy(HERE / "client_test.go", module)
    validator = "gopkg.in/validator.v2"
    run("go", "mod", "edit", f"-replace={validator}={libraries}/usr/share/gocode/src/{validator}", cwd=module)

    assert run("gofmt", "-d", HERE) == ""
    run("go", "test", "-count=1", "-timeout=2m", ".", cwd=module, env=os.environ | server.env)


def test_the_java_client(server, libraries, tmp_path):
    sources = generate("Java", server, tmp_path) / "src/main/java"
    setup = re.search(r"```java\n(.*?)```", MANUAL, re.S)[1]
    program = (HERE / "ClientTest.java").read_text().replace("// The block of docs/clients.md.", setup)
    (sources / "ClientTest.java").write_text(program)

    # Debian lacks Jackson's module for java.time. The generator's own jar has it, with the rest of Jackson.
    [jackson] = libraries.glob("python/lib/**/*.jar")
    classpath = f"{sources}:{jackson}:{libraries}/usr/share/java/geronimo-annotation-1.3-spec.jar"
    run("javac", "-proc:none", "-encoding", "UTF-8", "-cp", classpath, *sources.rglob("*.java"))

    with http_server(lambda *_: 204) as url:
        run("java", "-cp", classpath, "ClientTest", url, env=os.environ | server.env, timeout=120)
