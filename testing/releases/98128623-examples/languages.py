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
    build(app, f"cargo init --quiet --vcs none; export CARGO_NET_OFFLINE=true; {block('rust/1')}")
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
    names = ("everlock", "tokio", "tokio_util", "rustls", "opentelemetry", "opentelemetry_sdk")
    crates = " ".join(f"--extern {name}={libraries[name]}" for name in names)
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
    for name in ("pool", "provider", "test_of_the_first_page"):
        t.run(f"EXAMPLE={name} app/examples")
    t.run("EXAMPLE=rslock app/examples", "billing the second customer with token 1")
    t.run(f"EXAMPLE=functions app/examples '{REDIS}?init=test&prefix=test:'", "importing b.csv")
    t.start(f"EXAMPLE=standby app/examples {nodes}", "leading with token")


def python(t: Terminal) -> None:
    t.proxy()
    t.redis()
    t.run(f"everlock cluster init --new --node '{REDIS}?init=30s'")
    t.write("examples.py", surrounded("examples.py"))
    files = {"billing.py": "python/12", "test_billing.py": "python/13", "client.py": "client.py"}
    for file, name in files.items():
        t.write(file, block(name))
    # mypy also finds the names in branches that don't run.
    options = "--check-untyped-defs --no-site-packages --ignore-missing-imports --follow-imports silent"
    build(t.folder, f"MYPYPATH={ROOT}/sdk/python/python mypy {options} examples.py {' '.join(files)}")
    t.run("python -m pytest --quiet examples.py", "8 passed…")
    t.run("LOCKS_URL=memory:// python -m pytest --quiet test_billing.py", "3 passed…")


def node_project(t: Terminal, install: str, modules: Path, packages: tuple[str, ...]) -> Path:
    """An application that has installed a package of the clone, and has these other packages."""
    app = application(t)
    t.write("app/package.json", '{"type": "module"}')
    build(app, f"export npm_config_offline=true npm_config_audit=false; {install}")
    for package in packages:
        (app / "node_modules" / package).symlink_to(modules / package)
    return app


def compile_typescript(t: Terminal, app: Path) -> None:
    options = {"strict": True, "target": "es2022", "module": "nodenext", "types": ["node"], "skipLibCheck": True}
    # The exports of this package lack its types.
    options["paths"] = {"redlock": ["./node_modules/redlock/dist/index.d.ts"]}
    t.write("app/tsconfig.json", json.dumps({"compilerOptions": options}))
    build(app, f"{ROOT}/sdk/typescript/node_modules/.bin/tsc")


def typescript(t: Terminal) -> None:
    app = node_project(t, block("typescript/1"), ROOT / "sdk/typescript/node_modules", ("@types", "@opentelemetry"))
    # The line that each program must print.
    printed = {
        "typescript/2": "42",
        "typescript/3": "work 1 …",
        "typescript/4": "importing refunds.csv",
        "typescript/5": "running the job",
        "typescript/6": "writing with token 1",
        "typescript/7": "stopped: …",
        "typescript/9": "done",
        "typescript/10": "… pass 1",
        "typescript/11": "… pass 1",
    }
    programs = {name.replace("/", "-"): (block(name), line) for name, line in printed.items()}
    programs["fragments"] = (surrounded("fragments.ts"), "leading with token 1")
    for file, (code, _) in programs.items():
        t.write(f"app/{file}.ts", code)
    t.write("app/traced.ts", block("typescript/8"))
    compile_typescript(t, app)

    t.proxy()
    for file, (_, line) in programs.items():
        t.run(f"node app/{file}.js", line)


def node(t: Terminal) -> None:
    # The script `run` has built the package.
    install = block("node/1", {"../everlock/sdk/node/scripts/build && ": ""})
    packages = ("@types", "bullmq", "express", "ioredis", "redis-semaphore", "redlock")
    app = node_project(t, install, ROOT / "sdk/node/test/recipes/node_modules", packages)
    t.write("app/main.mjs", block("node/2"))
    servers = {f"{host}.example": f"127.0.0.1:{7101 + at}" for at, host in enumerate("abc")}
    sentinels = {f"s{at + 1}.example": f"127.0.0.1:{port}" for at, port in enumerate((8080, 8081, 8082))}
    t.write("app/clients.ts", block("node/3", servers | sentinels))
    # The first line of each of these blocks names its file.
    for name in [*(f"recipes/{at}" for at in range(18, 23)), *(f"switching/{at}" for at in range(8, 12))]:
        t.write(f"app/{block(name).split()[1]}", block(name))
    for file in ("addon.ts", "db.ts", "sync.ts"):
        t.write(f"app/{file}", surrounded(file))
    compile_typescript(t, app)

    for port in (6379, 7101, 7102, 7103, 7104):
        t.redis(port)
    for address in sentinels.values():
        port = int(address.split(":")[1])
        t.write(f"{port}.conf", f"bind 127.0.0.1\nport {port}\nsentinel monitor main 127.0.0.1 7104 2\n")
        t.start(f"redis-server ./{port}.conf --sentinel", "+monitor")
    quorum = ",".join(f"redis://{address}" for address in servers.values())
    for url in (f"{REDIS}?init=30s", quorum, f"redis+sentinel://{','.join(sentinels.values())}/main?init=60s"):
        t.run(f"everlock cluster init --new --node '{url}'")
    t.run("node app/main.mjs", "writing with token 1", "42")
    t.run("node app/transfer.js", "transferring with token 1")
    t.run("node app/exports.js", "billing with token 1", "exporting with permit 1")
    t.run("node app/addon.js", "… pass 5")


def go(t: Terminal) -> None:
    app = application(t)
    # This module has the other libraries of the pages.
    for file in ("go.mod", "go.sum"):
        shutil.copy(ROOT / "sdk/go/switching" / file, app)
    t.write("app/examples_test.go", surrounded("examples_test.go"))
    for file, name in {"main.go": "go/2", "fake_test.go": "go/7", "proxy_test.go": "go/8"}.items():
        t.write(f"app/{file}", block(name))
    # With the flag of the client's tests, the libraries are compiled already.
    build(app, f"{block('go/1')}CGO_ENABLED=1 CC=cc go test -c -race -vet off -o examples")
    t.proxy()
    t.redis()
    t.run("app/examples -test.v", "token 1", "--- PASS: TestReport …", "--- PASS: TestBusy …")


def go_tracing(t: Terminal) -> None:
    app = application(t)
    # This module has OpenTelemetry.
    for file in ("go.mod", "go.sum"):
        shutil.copy(ROOT / "sdk/go/tracing" / file, app)
    t.write("app/tracing_test.go", surrounded("tracing_test.go"))
    build(app, f"{block('go/1')}go test -c -vet off -o examples")
    t.proxy()
    t.run("app/examples -test.v", "--- PASS: TestSpans …")


def libraries_of(project: str, listed: Path, arguments: str) -> str:
    """Runs Maven in this folder of the clone, and returns its class path."""
    maven = f"mvn --quiet --batch-mode --file {project} {arguments} dependency:build-classpath"
    build(ROOT, f'MAVEN_OPTS="{os.environ.get("MAVEN_OPTS", "")} {QUICK_JAVA}" {maven} -Dmdep.outputFile={listed}')
    return listed.read_text()


def java(t: Terminal) -> None:
    libraries = libraries_of("sdk/java", t.folder / "classpath", "compile")
    classes = f"classes:{ROOT}/sdk/java/target/classes:{libraries}"
    t.write("Invoices.java", block("java/3"))
    for file in ("Methods.java", "Applications.java"):
        t.write(file, surrounded(file))
    for profile, name in {"jobs": "java/19", "staging": "java/13"}.items():
        t.write(f"classes/application-{profile}.properties", block(name))
    javac = f"javac {QUICK_JAVA.replace('-XX', '-J-XX')} -proc:none -parameters -nowarn"
    build(t.folder, f"{javac} -classpath {classes} -d classes *.java")

    # JPA is not among the client's libraries. This project adds it, in the same version of Spring Boot.
    (boot,) = re.findall(r"/spring-boot-autoconfigure/([^/]+)/", libraries)
    (shedlock,) = re.findall(r"/shedlock-core/([^/]+)/", libraries)
    arguments = f"--activate-profiles ledger -Dboot.version={boot} -Dshedlock.version={shedlock}"
    with_jpa = f"jpa:{ROOT}/sdk/java/target/classes:"
    with_jpa += libraries_of("sdk/java/spring-boot", t.folder / "jpa-classpath", arguments)
    build(t.folder, f"{javac} -classpath {with_jpa} -d jpa {t.write('Ledger.java', surrounded('Ledger.java'))}")

    t.proxy()
    t.redis()
    t.export(CLASSPATH=classes)
    t.run(f"java {QUICK_JAVA} Invoices", "token 1")
    t.run(f"java {QUICK_JAVA} examples.Methods {PROXY} {REDIS}", "billing")
    # Both programs have a job with this name and a minimum hold.
    t.run("everlock revoke nightly-report")
    t.run(f"java {QUICK_JAVA} examples.Applications")
    t.export(CLASSPATH=with_jpa)
    t.run(f"java {QUICK_JAVA} examples.Ledger --everlock.urls={PROXY}", "the balance is complete")


TESTS = [java, rust, python, typescript, node, go, go_tracing]
