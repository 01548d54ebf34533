"""The command lines, HTTP requests and configuration files, each in the situation that its page describes."""

import json
import re
import shlex

from frozen import block
from terminal import PROXY, REDIS, Terminal, steps, stop

SYNCED = "--appendonly yes --appendfsync always"
WORKS = 'everlock lock demo -- echo "it works"'
# The pages leave out the port of the server.
OWN_PORT = {"redis-cli ": "redis-cli -p 6379 "}


def post(t: Terminal, verb: str, **body: object) -> dict[str, str]:
    response = t.run(f"curl --fail-with-body {PROXY}/lock/{verb} --json {shlex.quote(json.dumps(body))}")
    return dict(json.loads(response))


def first_lock(t: Terminal) -> None:
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.follow("readme/1", replaced={"scripts/test": "true"})
    t.follow("readme/2", "readme/3", "readme/4")


def servers_for_tests(t: Terminal) -> None:
    t.redis()
    t.run(block("readme/6"), "my turn")
    t.run(block("urls/2"), "it works")
    t.run(block("ci/1"), "first suite", "second suite")
    in_docker = {"docker run --rm -p 127.0.0.1:8080:8080 everlock:local": "everlock", "0.0.0.0": "127.0.0.1"}
    t.serve(block("ci/2", in_docker))
    assert post(t, "acquire", key="demo")["acquired"]


def http_api(t: Terminal) -> None:
    t.proxy()
    t.follow("http-api/1", "http-api/2")
    assert post(t, "status", key="hourly")["finished"]
    step = post(t, "acquire", key="orders:42", uuid="my-uuid", lease=60_000)["step"]
    t.run(steps("http-api/3", {"1797545605817204": step})[0][0], '…"released":true…')
    post(t, "acquire", key="orders:42", uuid="other#web-1 import", lease=60_000)
    t.follow("http-api/4", "http-api/5")
    (acquisition,) = re.findall(r'"acquisition":"(\d+)"', t.run(steps("http-api/5")[0][0]))
    t.follow("http-api/6", replaced={"1797545602484352": acquisition})


def single_steps(t: Terminal) -> None:
    t.proxy()
    t.write("migrate", '#!/bin/sh\necho "migrating $*"\nexec sleep 600\n')
    (lock, _), (status, shown) = steps("cli/1", {"web-1/migrate": "…/migrate…", "41s": "…", "12s": "…"})
    t.start(lock, "migrating --to latest")
    t.run(status, *shown)

    uuid = "01a28612-b9b6-7d62-9ade-8d192028f9b4"
    acquire, shown = steps("cli/4", {uuid: "…"})[0]
    owner = t.run(acquire, *shown).split()[1]
    for command, shown in steps("cli/4", {uuid: owner})[1:]:
        t.run(command, *shown)
    t.run("\n".join(command for command, _ in steps("cli/5")), "released")

    t.follow("cli/6", replaced={"/etc/bash_completion.d/everlock": "completion", "/usr/local/share/man/": ""})
    t.run("source completion; complete -p everlock; test -s man1/everlock.1")


def stuck_lock(t: Terminal) -> None:
    t.proxy("--allow-force-release")
    post(t, "acquire", key="nightly-report", uuid="a#web-1/report.sh/pid-4242", lease=120_000)
    post(t, "acquire", key="search-index", uuid="b#web-2 pid 977", lease=120_000)
    times = {"2h14m": "…", "12s": "…"}
    ((command, shown),) = steps("troubleshooting/3", times | {"3m5s": "…", "9s": "…"})
    (acquisition,) = re.findall(r"nightly-report .* (\d{16}) ", t.run(command, *shown))
    t.follow("troubleshooting/4", replaced=times | {"1797537562484352": acquisition, "report.sh": "report.sh…"})
    # The command asks on a terminal.
    t.run(f"echo y | script -qec {shlex.quote(block('troubleshooting/5'))} /dev/null")
    assert not post(t, "status", key="nightly-report")["locked"]


def tuning(t: Terminal) -> None:
    t.proxy("--admin-listen 127.0.0.1:9090")
    t.run("everlock lock order:1 -- true")
    for command, _ in steps("tuning/1"):
        t.run(command, "…order…")


def scheduled_jobs(t: Terminal) -> None:
    t.redis()
    t.run(block("scheduled-jobs/1"), "it works")
    t.write("report.sh", "#!/bin/sh\necho reporting\n")
    job = "set -a\n" + block("scheduled-jobs/2", {"0 3 * * * /usr/local/bin/": "", "/opt/": "./"})
    t.run(job, "reporting")
    assert t.run(job) == ""
    t.follow("choosing-a-setup/1", "troubleshooting/1")
    t.run(block("scheduled-jobs/3"), "your job")
    t.run(block("scheduled-jobs/4", {"*/5 * * * * /usr/local/bin/": ""}))

    t.write("serve", '#!/bin/sh\necho "leading with $EVERLOCK_TOKEN"\n')
    t.run(block("leader-election/1"), "leading with 1")
    watch = t.start(f"echo begun; {block('redis/3')}", "begun")
    t.until("everlock list | grep keep-watch")
    stop(watch)

    t.run("redis-cli -p 6379 set other data")
    t.run(block("install/1"))
    assert t.run("redis-cli -p 6379 keys '*'") == "other\n"


def deployments(t: Terminal) -> None:
    t.redis()
    t.run(block("ci/3"), "deploying")


def switching(t: Terminal) -> None:
    t.redis()
    t.follow("switching-to-everlock/1")


def api_keys(t: Terminal) -> None:
    t.redis()
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.follow("api-keys/1", "api-keys/2")

    def is_refused(file: str) -> None:
        t.until(f"EVERLOCK_API_KEY=$(cat {file}) {WORKS} 2>&1 | grep 'API key'")

    on_the_nodes = f"export EVERLOCK_NODES='{REDIS}?init=30s'\n"
    t.run("everlock keys issue --identity acme --api-key-secret-file secrets > second-key")
    t.run(on_the_nodes + block("api-keys/3"))
    is_refused("api-key")
    t.run(f"EVERLOCK_API_KEY=$(cat second-key) {WORKS}", "it works")
    t.run(f"{on_the_nodes}{{\n{block('api-keys/4')}}} | tail -n 1 > api-key")
    is_refused("second-key")
    t.follow("api-keys/2")


def licences(t: Terminal) -> None:
    t.redis()
    t.run(f"everlock cluster init --new --node {REDIS}; openssl rand -hex 32 > secrets")
    (create, _), (digest, _), (serve, _) = steps("licences/1", {"…": REDIS})
    t.run(create)
    # The licence must not expire under the test.
    t.write("licences.toml", block("licences/2", {"…": t.run(digest).split()[0], "2035": "2235"}))
    t.serve(serve)
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run('everlock keys create --licence-key "$(cat licence-key)" > api-key')
    t.run(f"EVERLOCK_API_KEY=$(cat api-key) {WORKS}", "it works")


def file_of_settings(t: Terminal) -> None:
    nodes = {f"redis://n{number}": f"redis://127.0.0.1:{7100 + number}" for number in (1, 2, 3)}
    for port in (7101, 7102, 7103):
        t.redis(port)
    t.run(f"everlock cluster init --new --node {','.join(nodes.values())}; openssl rand -hex 32 > secrets")
    t.write("everlock.toml", block("proxy/1", nodes | {"/etc/everlock/": ""}))
    t.serve("everlock serve --config everlock.toml")
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run(WORKS, "everlock: …API key…", code=1)
    t.run("everlock keys issue --identity acme --api-key-secret-file secrets > api-key")
    # The first of these proxies is down.
    hosts = {"https://locks-1.example.com": "http://127.0.0.1:8081", "https://locks-2.example.com": PROXY}
    t.run(f"export {block('cli/2', hosts)}EVERLOCK_API_KEY=$(cat api-key) {WORKS}", "it works")


def deploying_proxies(t: Terminal) -> None:
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.follow(*(f"deploying-proxies/{number}" for number in range(3, 11)))


def production(t: Terminal) -> None:
    t.follow("production/1", "production/2", "production/3", "production/4")
    t.follow("maintenance/2", "maintenance/3")
    t.follow("maintenance/4", replaced={"PORT=7101": f"PORT={t.port(7101)}"})
    t.follow("maintenance/5")
    for port in (7102, 7103):
        t.reader.run(f"export PORT={t.port(port)}", [])
        t.follow("maintenance/5")
    t.follow("maintenance/6", "production/5", "production/6", "production/7")


def passwords(t: Terminal) -> None:
    t.follow("urls/4")
    t.export(EVERLOCK_NODE_CA="redis.crt")
    user = block("redis/10", {"PASSWORD": "secret"}).strip()
    # The page asks for these rules if the URL has a prefix and a database number.
    prefixed = f"{user} resetchannels &everlock~free:app:* resetkeys ~app:* +select"
    tls = "--tls-cert-file ../redis.crt --tls-key-file ../redis.key --tls-auth-clients no"
    for port, rules in {6379: user, 7101: prefixed}.items():
        t.write(f"{port}/users.acl", f"user default off\n{rules}\n")
        t.redis(port, f"--port 0 --tls-port {port} {tls} --aclfile users.acl")

    url = block("urls/1", {"PASSWORD": "secret", "redis.example.com:6379": "127.0.0.1:7101"}).strip()
    t.run(f"export EVERLOCK_NODES='{url}'; everlock cluster init --new; {WORKS}", "it works")
    t.write("password", "secret\n")
    t.serve(block("urls/3", {"@host": "@127.0.0.1", "/run/secrets/redis": "password"}))
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run(WORKS, "it works")


def fencing(t: Terminal) -> None:
    t.redis()
    t.postgres()
    t.write("table.sql", block("fencing/1"))
    t.run("psql -X -v ON_ERROR_STOP=1 -f table.sql")
    t.write("update.sh", block("fencing/2"))
    t.write("calculate", "#!/bin/sh\necho $(($1 + 10))\n")
    t.follow("fencing/3")
    t.write("update.py", block("fencing/4"))
    t.run("python update.py")
    assert t.run("psql -XAtc 'SELECT balance FROM accounts'") == "120\n"


def moving(t: Terminal) -> None:
    for port in (7101, 7102, 7103, 7104):
        t.redis(port)
    t.export(OLD="redis://127.0.0.1:7101", NEW=",".join(f"redis://127.0.0.1:{port}" for port in (7102, 7103, 7104)))
    t.run('everlock cluster init --new --node "$OLD"; everlock acquire held --lease 5m --node "$OLD"')
    t.write("stop-old-clients", "#!/bin/sh\ntouch stopped\n")
    t.follow("moving-and-backups/1", "moving-and-backups/2")
    t.run('test -e stopped; everlock list --node "$NEW"', "held …")
    t.run(f'export EVERLOCK_NODES="$NEW"\n{block("maintenance/7")}everlock acquire long --lease 23h')


def backups(t: Terminal) -> None:
    server = t.redis(flags=f"{SYNCED} --repl-diskless-sync-delay 0")
    t.export(EVERLOCK_NODES=REDIS, SERVER=REDIS, BACKUP="backup.rdb", DIR="./6379")
    t.run("everlock cluster init --new")
    t.follow("moving-and-backups/3")
    stop(server)
    t.follow("moving-and-backups/4")
    t.redis(flags=SYNCED)
    t.follow("moving-and-backups/5")
    t.run("everlock cluster status || true", "…paused…")
    t.follow("kubernetes/2", replaced={"kubectl exec deployment/everlock -- /usr/local/bin/": ""})
    t.run(WORKS, "it works")


def upkeep_of_a_server(t: Terminal) -> None:
    for port in (7101, 7102):
        t.redis(port)
    t.write("redis.conf", "bind 127.0.0.1\nport 6379\ndir .\nappendonly yes\nappendfsync always\n")
    server = t.start("redis-server redis.conf", "Ready to accept")
    t.export(EVERLOCK_NODES=f"{REDIS},redis://127.0.0.1:7101,redis://127.0.0.1:7102", DIR=".")
    t.run("everlock cluster init --new")
    stop(server)
    t.start(block("redis/7", {"/etc/redis/": ""}), "Ready to accept")
    t.follow("redis/8", "redis/6", replaced=OWN_PORT)
    t.run("redis-cli -p 6379 swapdb 0 1")
    t.follow("maintenance/1")
    t.run(f"test $({block('redis/9', OWN_PORT).splitlines()[0]}) = 1")
    t.follow("redis/9", replaced=OWN_PORT)
    t.follow("maintenance/1")
    t.run(WORKS, "it works")


def testing_a_failover(t: Terminal) -> None:
    server = t.redis()
    t.export(URL=REDIS)
    (init, _), (ping, _) = steps("redis/4")
    t.run(init)
    t.start(ping, "PONG")
    t.run("redis-cli -p 6379 save")
    stop(server)
    t.redis()
    t.run(block("redis/5"), "…paused…the server was restarted or replaced…", code=1)


def short_pause(t: Terminal) -> None:
    t.redis()
    t.redis(7104)
    for port in (7101, 7102, 7103):
        t.write(f"{port}.conf", f"bind 127.0.0.1\nport {port}\nsentinel monitor NAME 127.0.0.1 7104 2\n")
        t.start(f"redis-server ./{port}.conf --sentinel", "+monitor")
    hosts = {"HOST": "127.0.0.1:6379", "S1,S2,S3": "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103"}
    for url in block("pause/2", hosts).split():
        t.run(f"everlock lock demo --node '{url}' -- echo granted", "granted")
    assert t.run(block("kubernetes/5", {"26379": "7101"})) == "1\n"


def redis_cluster(t: Terminal) -> None:
    servers = [f"127.0.0.1:{port}" for port in (7101, 7102, 7103, 7104)]
    for port, bus in {7101: 8081, 7102: 8082, 7103: 9081, 7104: 9082}.items():
        t.redis(port, f"--cluster-enabled yes --cluster-port {bus}")
    t.run(f"redis-cli --cluster create {' '.join(servers[:3])} --cluster-yes")
    for server in servers[:3]:
        t.until(f"redis-cli -u redis://{server} cluster info | grep cluster_state:ok")
    t.export(EVERLOCK_NODES=f"redis+cluster://{','.join(servers[:3])}", OLD=servers[0], NEW=servers[3])
    t.run("everlock cluster init --new")
    t.run(block("maintenance/8"))
    t.until('redis-cli --cluster check "$OLD"')
    t.export(SLOT="0", FROM=servers[3], TO=servers[0])
    t.run(f"{block('maintenance/8').splitlines()[0]}\n{block('maintenance/9')}")
    t.run(WORKS, "it works")


TESTS = [
    first_lock,
    servers_for_tests,
    http_api,
    single_steps,
    stuck_lock,
    tuning,
    scheduled_jobs,
    deployments,
    switching,
    api_keys,
    licences,
    file_of_settings,
    deploying_proxies,
    production,
    passwords,
    fencing,
    moving,
    backups,
    upkeep_of_a_server,
    testing_a_failover,
    short_pause,
    redis_cluster,
]
