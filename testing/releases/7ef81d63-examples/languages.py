"""The programs. Each test compiles or type-checks its blocks within a file of surroundings/, and runs them."""

import json
import os
import re
import shutil
import subprocess
import threading
from pathlib import Path

from frozen import ROOT, block, surrounded
from terminal import PROXY, REDIS, Terminal

# More compilers at once would take the CPU from the servers of the other tests.
COMPILERS = threading.Semaphore(2)
QUICK_JAVA = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"


def build(folder: Path, script: str) -> str:
    """Runs a compiler or a package manager, which needs the caller's environment. Returns its output."""
    with COMPILERS:
        done = subprocess.run(["bash", "-ec", script], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{script}\n{done.stdout[-8000:]}{done.stderr[-8000:]}"
    return done.stdout


def application(t: Terminal) -> Path:
    """An empty folder beside the clone, as the pages expect it."""
    (t.folder / "everlock").symlink_to(ROOT)
    (t.folder / "app").mkdir()
    return t.folder / "app"


def rust(t: Terminal) -> None:
    app = application(t)
    build(app, f"cargo init --quiet --vcs none; export CARGO_NET_OFFLINE=true; {block('leader-election/7')}")
    # rustc gets the libraries of the workspace's build, so it compiles only the examples, into one program.
    cargo = "cargo build --quiet --workspace --all-features --lib --bins --examples --message-format json"
    files = [
        (message["target"]["name"], Path(file))
        for message in map(json.loads, build(ROOT, cargo).splitlines())
        for file in message.get("filenames", [])
    ]
    libraries = {name: file for name, file in files if file.suffix == ".rlib"}
    # cargo gives each crate a folder of its own.
    folders = " ".join(f"-L dependency={folder}" for folder in {file.parent for _, file in files})
    crates = " ".join(f"--extern {name}={libraries[name]}" for name in ("everlock", "tokio", "tokio_util", "rustls"))
    code = surrounded("examples.rs")
    # The features `internal` and `test-util` add only these two modules, so no example needs them.
    assert not re.search(r"\b(internal|testing)::", code)
    assert "(7101..=7105)" in code
    source = t.write("app/examples.rs", code.replace("(7101..=7105)", f"({t.port(7101)}..={t.port(7105)})"))
    options = f"--edition 2024 --cap-lints allow -C strip=debuginfo {folders}"
    build(ROOT, f"rustc {options} {crates} {source} --out-dir {app}")

    ports = range(7101, 7106)
    for port in (6379, *ports):
        t.redis(port)
    nodes = " ".join(f"redis://127.0.0.1:{port}" for port in ports)
    t.run(f"everlock cluster init --new --node {nodes.replace(' ', ',')}")
    for name in ("five_nodes", "one_node", "first_page", "without_a_runtime"):
        t.run(f"EXAMPLE={name} app/examples", "token 1")
    for name in ("pool", "provider", "test_of_the_guide", "test_of_the_first_page"):
        t.run(f"EXAMPLE={name} app/examples")
    t.run("EXAMPLE=rslock app/examples", "billing the second customer with token 1")
    t.run(f"EXAMPLE=functions app/examples '{REDIS}?init=test&prefix=test:'", "importing b.csv")
    t.start(f"EXAMPLE=standby app/examples {nodes}", "leading with token")
    t.start(f"EXAMPLE=election app/examples {nodes}", ": line 2")
    t.run("EXAMPLE=election app/examples", "1 lines, by one leader at a time")


def python(t: Terminal) -> None:
    t.proxy()
    t.redis()
    # The examples for redis-py have another maximum lease, and so need their own server.
    t.redis(7102)
    other = "redis://127.0.0.1:7102?init=60s"
    t.run(f"everlock cluster init --new --node '{other}'")
    t.write("examples.py", surrounded("examples.py").replace(f"{REDIS}?init=60s", other))
    files = {"billing.py": "python/10", "test_billing.py": "python/11", "client.py": "client.py"}
    # The tour `fencing` runs this one.
    files["update.py"] = "fencing/4"
    for file, name in files.items():
        t.write(file, block(name))
    # mypy also finds the names in branches that don't run.
    options = "--check-untyped-defs --no-site-packages --ignore-missing-imports --follow-imports silent"
    build(t.folder, f"MYPYPATH={ROOT}/sdk/python/python mypy {options} examples.py {' '.join(files)}")
    t.run("python -m pytest --quiet examples.py", "7 passed…")
    t.run("LOCKS_URL=memory:// python -m pytest --quiet test_billing.py", "3 passed…")


def typescript(t: Terminal) -> None:
    app, modules = application(t), ROOT / "sdk/typescript/node_modules"
    t.write("app/package.json", '{"type": "module"}')
    build(app, f"export npm_config_offline=true npm_config_audit=false; {block('typescript/1')}")
    for package in ("@types", "ioredis", "redlock"):
        (app / "node_modules" / package).symlink_to(modules / package)
    # The line that each program must print.
    printed = {
        "typescript/2": "42",
        "typescript/3": "work 1 …",
        "typescript/4": "customer 5 has permit 1 of 3",
        "typescript/5": "importing refunds.csv",
        "typescript/6": "running the job",
        "typescript/7": "writing with token 1",
        "typescript/8": "working",
        "typescript/9": "… pass 1",
        "typescript/10": "… pass 2",
        "typescript/11": "TimeoutError",
        "typescript/12": "work",
        "typescript/13": "stopped: …",
        "typescript/14": "true web-1, nightly held for 1 ms, ends in 1 ms, 0 in the queue",
        "typescript/15": "import:orders is held by web-1 for 1 ms",
        "typescript/16": "done",
        "typescript/17": "contended for up to 1 ms",
        "typescript/18": "…released: true…",
        "typescript/19": "1",
        "switching-from-other-libraries/5": "transferring with token 1",
    }
    programs = {name.replace("/", "-"): (block(name), line) for name, line in printed.items()}
    programs["fragments"] = (surrounded("fragments.ts"), "leading with token 1")
    for file, (code, _) in programs.items():
        t.write(f"app/{file}.ts", code)
    t.write("app/both.ts", block("switching-from-other-libraries/6"))
    options = {"strict": True, "target": "es2022", "module": "nodenext", "types": ["node"], "skipLibCheck": True}
    # The exports of this package lack its types.
    options["paths"] = {"redlock": ["./node_modules/redlock/dist/index.d.ts"]}
    t.write("app/tsconfig.json", json.dumps({"compilerOptions": options}))
    build(app, f"{modules}/.bin/tsc")

    t.proxy()
    t.redis()
    for file, (_, line) in programs.items():
        t.run(f"node app/{file}.js", line)


def go(t: Terminal) -> None:
    app = application(t)
    # This module has the other libraries of the pages.
    for file in ("go.mod", "go.sum"):
        shutil.copy(ROOT / "sdk/go/switching" / file, app)
    t.write("app/examples_test.go", surrounded("examples_test.go"))
    for file, name in {"main.go": "go/1", "fake_test.go": "go/6", "proxy_test.go": "go/7"}.items():
        t.write(f"app/{file}", block(name))
    # With the flag of the client's tests, the libraries are compiled already.
    build(app, f"{block('go/2')}CGO_ENABLED=1 CC=cc go test -c -race -vet off -o examples")
    t.proxy()
    t.redis()
    t.run("app/examples -test.v", "token 1", "--- PASS: TestReport …", "--- PASS: TestBusy …")


def java(t: Terminal) -> None:
    listed = t.folder / "classpath"
    maven = f"mvn --quiet --batch-mode --file sdk/java compile dependency:build-classpath -Dmdep.outputFile={listed}"
    build(ROOT, f'MAVEN_OPTS="{os.environ.get("MAVEN_OPTS", "")} {QUICK_JAVA}" {maven}')
    classes = f"classes:{ROOT}/sdk/java/target/classes:{listed.read_text()}"
    t.write("Invoices.java", block("java/1"))
    for file in ("Methods.java", "Applications.java"):
        t.write(file, surrounded(file))
    for profile, name in {"jobs": "java/6", "staging": "java/15", "plain": "switching-to-everlock/4"}.items():
        t.write(f"classes/application-{profile}.properties", block(name))
    quick = QUICK_JAVA.replace("-XX", "-J-XX")
    build(t.folder, f"javac {quick} -proc:none -parameters -nowarn -classpath {classes} -d classes *.java")

    t.proxy()
    t.redis()
    t.export(CLASSPATH=classes)
    t.run(f"java {QUICK_JAVA} Invoices", "token 1")
    t.run(f"java {QUICK_JAVA} examples.Methods {PROXY} {REDIS}", "billing")
    # Both programs have a job with this name and a minimum hold.
    t.run("everlock revoke nightly-report")
    t.run(f"java {QUICK_JAVA} examples.Applications")


TESTS = [rust, python, typescript, go, java]
