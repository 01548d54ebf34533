"""The command lines, HTTP requests and configuration files, each in the situation that its page describes."""

import json
import re
import shlex

from frozen import ROOT, block
from terminal import PROXY, REDIS, Terminal, steps, stop, with_more_fields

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


def nodes_in_memory(t: Terminal) -> None:
    (serve, _), (lock, _) = steps("proxy/1")
    t.serve(serve)
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run(lock, "my turn")


def servers_for_tests(t: Terminal) -> None:
    t.redis()
    t.run(block("readme/6"), "my turn")
    t.run(block("settings/2"), "it works")
    t.run(block("recipes/5"), "first suite", "second suite")
    in_docker = {"docker run --rm -p 127.0.0.1:8080:8080 everlock:local": "everlock", "0.0.0.0": "127.0.0.1"}
    t.serve(block("recipes/6", in_docker))
    assert post(t, "acquire", key="demo")["acquired"]


def http_api(t: Terminal) -> None:
    t.proxy()
    t.follow("http-api/1", "http-api/2")
    assert post(t, "status", key="hourly")["finished"]
    step = post(t, "acquire", key="orders:42", uuid="my-uuid", lease=60_000)["step"]
    t.run(steps("http-api/3", {"1797545605817204": step})[0][0], '…"released":true…')
    post(t, "acquire", key="orders:42", uuid="other#web-1 import", lease=60_000)
    t.follow("http-api/4", "http-api/5")


def single_steps(t: Terminal) -> None:
    t.proxy()
    t.write("migrate", '#!/bin/sh\necho "migrating $*"\nexec sleep 600\n')
    (lock, _), (status, shown) = steps("cli/1", {"web-1/migrate": "…/migrate…", "41s": "…", "12s": "…"})
    t.start(lock, "migrating --to latest")
    t.run(status, *shown)

    uuid = "01a28612-b9b6-7d62-9ade-8d192028f9b4"
    acquire, shown = steps("cli/3", {uuid: "…"})[0]
    owner = t.run(acquire, *shown).split()[1]
    for command, shown in steps("cli/3", {uuid: owner})[1:]:
        t.run(command, *shown)
    t.run("\n".join(command for command, _ in steps("cli/4")), "released")

    t.write("report.sh", "#!/bin/sh\necho reporting\n")
    t.run(block("cli/2"), "reporting")
    assert t.run(block("cli/2")) == ""


def stuck_lock(t: Terminal) -> None:
    t.proxy("--allow-force-release")
    post(t, "acquire", key="nightly-report", uuid="a#web-1/report.sh/pid-4242", lease=120_000)
    # A proxy would count as one waiter.
    wait = "echo waiting; unset EVERLOCK_ENDPOINT; exec everlock lock nightly-report --wait 10m -- true"
    wait = f"export EVERLOCK_NODES=redis://127.0.0.1:7101; {wait}"
    waiters = [t.start(wait, "waiting") for _ in range(2)]
    t.until("everlock status nightly-report | grep 'waiters: .*2'")
    t.follow("troubleshooting/5", replaced={"2h 14m": "…", "12s": "…"})
    for waiter in waiters:
        stop(waiter)

    times = {"2h14m": "…", "12s": "…"}
    (listing, shown), _ = steps("troubleshooting/3", times)
    (acquisition,) = re.findall(r"nightly-report .* (\d{16}) ", t.run(listing, *shown))
    t.follow("troubleshooting/3", replaced=times | {"1797537562484352": acquisition})
    # The command asks on a terminal.
    t.run(f"echo y | script -qec {shlex.quote(block('troubleshooting/4'))} /dev/null")
    assert not post(t, "status", key="nightly-report")["locked"]


def audit_log(t: Terminal) -> None:
    t.proxy("--audit-log audit.log")
    own_log = {"/var/log/everlock/": ""}
    post(t, "acquire", key="nightly-report", uuid="a#web-1/report.sh/pid-4242", lease=120_000)
    t.run("everlock lock nightly-report --if-held skip --note web-2/report.sh/pid-977 -- false")
    t.until("grep refused audit.log")
    t.follow("troubleshooting/6", replaced=own_log)

    t.run("everlock revoke nightly-report")
    t.until("grep revoked audit.log")
    t.export(EVERLOCK_NODES="redis://127.0.0.1:7101")
    (search, _), (status, _) = steps("troubleshooting/7", own_log)
    t.run(search, '…"event":"revoked"…')
    t.run(status)

    job = "everlock lock nightly-report --identity shop --note web-1/report.sh/pid-4242 --audit-log job.log -- true"
    t.run(f"unset EVERLOCK_ENDPOINT; {job}; cat job.log", with_more_fields(block("metrics/3").strip()))


def admin_listener(t: Terminal) -> None:
    ports = range(7101, 7106)
    for port in ports:
        t.redis(port)
    t.export(EVERLOCK_NODES=",".join(f"redis://127.0.0.1:{port}" for port in ports))
    t.run("everlock cluster init --new")
    t.serve("everlock serve --node-timeout 5s --admin-listen 127.0.0.1:9090")
    post(t, "acquire", key="orders:42", lease=50_000)
    t.follow("metrics/4", replaced={"3f1a9c0b77e2": "…"})


def history_of_a_server(t: Terminal) -> None:
    server = t.redis()
    t.export(EVERLOCK_NODES=REDIS)
    # With this maximum lease, the pause ends soon.
    t.run("everlock cluster init --new --max-lease 2s; redis-cli -p 6379 save")
    stop(server)
    t.redis()
    t.run("everlock lock demo --lease 2s --patience 1m -- true")
    t.follow("troubleshooting/8")

    t.start("redis-cli -p 6379 -r -1 -i 1 ping", "PONG")
    t.follow("troubleshooting/9", replaced={"10.0.0.5, 10.0.0.6": "127.0.0.1"})


def scheduled_jobs(t: Terminal) -> None:
    t.redis()
    t.run(block("recipes/1"), "it works")
    t.export(EVERLOCK_NODES=f"{REDIS}?init=30s")
    t.write("report.sh", "#!/bin/sh\necho reporting\n")
    job = "set -a\n" + block("recipes/2", {"0 3 * * * /usr/local/bin/": "", "/opt/": "./"})
    t.run(job, "reporting")
    assert t.run(job) == ""
    t.follow("troubleshooting/1")
    t.run(block("recipes/3"), "your job")
    t.run(block("recipes/4", {"*/5 * * * * /usr/local/bin/": ""}))

    t.write("serve", '#!/bin/sh\necho "leading with $EVERLOCK_TOKEN"\n')
    t.run(block("recipes/11"), "leading with 1")

    t.run("redis-cli -p 6379 set other data")
    t.run(block("install/1"))
    assert t.run("redis-cli -p 6379 keys '*'") == "other\n"


def preparing_a_server(t: Terminal) -> None:
    t.redis()
    t.follow("choosing-a-setup/1")
    t.run(WORKS, "it works")


def deployments(t: Terminal) -> None:
    t.redis()
    t.run(block("recipes/7"), "deploying")


def switching(t: Terminal) -> None:
    t.redis()
    t.follow("switching/1")


def api_keys(t: Terminal) -> None:
    t.redis()
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.follow("api-keys/1", "api-keys/2")

    def is_refused(file: str) -> None:
        t.until(f"EVERLOCK_API_KEY=$(cat {file}) {WORKS} 2>&1 | grep 'API key'")

    on_the_nodes = f"export EVERLOCK_NODES='{REDIS}?init=30s'\n"
    t.run("everlock keys issue --identity acme --api-key-secret-file secrets > second-key")
    (one_key, _), (all_keys, _) = steps("api-keys/3")
    t.run(on_the_nodes + one_key)
    is_refused("api-key")
    t.run(f"EVERLOCK_API_KEY=$(cat second-key) {WORKS}", "it works")
    t.run(on_the_nodes + all_keys)
    is_refused("second-key")


def licences(t: Terminal) -> None:
    t.redis()
    t.run(f"everlock cluster init --new --node {REDIS}; openssl rand -hex 32 > secrets")
    (create, _), (digest, _), (serve, _) = steps("api-keys/4", {"…": REDIS})
    t.run(create)
    # The licence must not expire under the test.
    t.write("licences.toml", block("api-keys/5", {"…": t.run(digest).split()[0], "2035": "2235"}))
    t.serve(serve)
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run('everlock keys create --licence-key "$(cat licence-key)" > api-key')
    t.run(f"EVERLOCK_API_KEY=$(cat api-key) {WORKS}", "it works")


def file_of_settings(t: Terminal) -> None:
    nodes = {f"redis://n{number}": f"redis://127.0.0.1:{7100 + number}" for number in (1, 2, 3)}
    for port in (7101, 7102, 7103):
        t.redis(port)
    t.run(f"everlock cluster init --new --node {','.join(nodes.values())}; openssl rand -hex 32 > secrets")
    t.write("everlock.toml", block("settings/5", nodes | {"/etc/everlock/": ""}))
    t.serve("everlock serve --config everlock.toml")
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run(WORKS, "everlock: …API key…", code=1)
    t.run("everlock keys issue --identity acme --api-key-secret-file secrets > api-key")
    t.run(f"EVERLOCK_API_KEY=$(cat api-key) {WORKS}", "it works")


def load_balancer(t: Terminal) -> None:
    t.redis()
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.follow("deploy/8")


def production(t: Terminal) -> None:
    t.follow("deploy/1", "deploy/2", "deploy/3", "deploy/4")
    t.follow("maintenance/5", "maintenance/6")
    t.follow("maintenance/7", replaced={"PORT=7101": f"PORT={t.port(7101)}"})
    t.follow("maintenance/8")
    for port in (7102, 7103):
        t.reader.run(f"export PORT={t.port(port)}", [])
        t.follow("maintenance/8")
    t.follow("maintenance/9", "deploy/5", "deploy/6", "deploy/7")


def passwords(t: Terminal) -> None:
    t.follow("settings/4")
    t.export(EVERLOCK_NODE_CA="redis.crt")
    user = block("redis/8", {"PASSWORD": "secret"}).strip()
    # The page asks for these rules if the URL has a prefix and a database number.
    prefixed = f"{user} resetchannels &everlock~free:app:* resetkeys ~app:* +select"
    tls = "--tls-cert-file ../redis.crt --tls-key-file ../redis.key --tls-auth-clients no"
    for port, rules in {6379: user, 7101: prefixed}.items():
        t.write(f"{port}/users.acl", f"user default off\n{rules}\n")
        t.redis(port, f"--port 0 --tls-port {port} {tls} --aclfile users.acl")

    url = block("settings/1", {"PASSWORD": "secret", "redis.example.com:6379": "127.0.0.1:7101"}).strip()
    t.run(f"export EVERLOCK_NODES='{url}'; everlock cluster init --new; {WORKS}", "it works")
    t.write("password", "secret\n")
    t.serve(block("settings/3", {"@host": "@127.0.0.1", "/run/secrets/redis": "password"}))
    t.export(EVERLOCK_ENDPOINT=PROXY)
    t.run(WORKS, "it works")


def managed_service(t: Terminal) -> None:
    t.follow("settings/4")
    tls = "--tls-cert-file ../redis.crt --tls-key-file ../redis.key --tls-auth-clients no"
    t.redis(flags=f"--port 0 --tls-port 6379 {tls} --requirepass secret")
    url = block("choosing-a-setup/2", {"PASSWORD": "secret", "PRIMARY-ENDPOINT": "127.0.0.1"}).strip()
    t.export(EVERLOCK_NODES=url, EVERLOCK_NODE_CA="redis.crt")
    t.run(f"everlock cluster init --new; {WORKS}", "it works")


def upgrading(t: Terminal) -> None:
    t.redis()
    t.run(f"everlock cluster init --new --format 3 --node {REDIS}")
    # The user lacks the permissions that the page adds.
    added = shlex.split(block("upgrading/1"))[4:]
    rules = [rule for rule in block("redis/8", {"PASSWORD": "secret"}).split()[1:] if rule not in added]
    t.run(f"redis-cli -p 6379 acl setuser {shlex.join(rules)}", "OK")
    t.run(block("upgrading/1", OWN_PORT), "OK")
    t.export(EVERLOCK_NODES="redis://everlock:secret@127.0.0.1:6379")
    t.follow("upgrading/2")
    # This user may not list the clients, so the server gets the same format as with 0.10.0.
    assert json.loads(t.run("everlock cluster status --json"))[0]["format"] == 4
    t.run(WORKS, "it works")


def fencing(t: Terminal) -> None:
    t.redis()
    t.postgres()
    t.follow("recipes/1")
    t.write("table.sql", block("recipes/8"))
    t.run("psql -X -v ON_ERROR_STOP=1 -f table.sql")
    t.write("update.sh", block("recipes/9"))
    t.write("calculate", "#!/bin/sh\necho $(($1 + 10))\n")
    t.follow("recipes/10")
    assert t.run("psql -XAtc 'SELECT balance FROM accounts'") == "110\n"


def moving(t: Terminal) -> None:
    for port in (7101, 7102, 7103, 7104):
        t.redis(port)
    t.export(OLD="redis://127.0.0.1:7101", NEW=",".join(f"redis://127.0.0.1:{port}" for port in (7102, 7103, 7104)))
    t.run('everlock cluster init --new --node "$OLD"; everlock acquire held --lease 5m --node "$OLD"')
    t.write("stop-old-clients", "#!/bin/sh\ntouch stopped\n")
    t.follow("maintenance/2", "maintenance/3")
    t.run('test -e stopped; everlock list --node "$NEW"', "held …")
    t.run(f'export EVERLOCK_NODES="$NEW"\n{block("maintenance/4")}everlock acquire long --lease 9m')


def backups(t: Terminal) -> None:
    server = t.redis(flags=f"{SYNCED} --repl-diskless-sync-delay 0")
    t.export(EVERLOCK_NODES=REDIS, SERVER=REDIS, BACKUP="backup.rdb", DIR="./6379")
    t.run("everlock cluster init --new")
    t.follow("maintenance/12")
    stop(server)
    t.follow("maintenance/13")
    t.redis(flags=SYNCED)
    t.follow("maintenance/14")
    t.run("everlock cluster status || true", "…paused…")
    t.follow("deploy/11", replaced={"kubectl exec deployment/everlock -- /usr/local/bin/": ""})
    t.run(WORKS, "it works")


def upkeep_of_a_server(t: Terminal) -> None:
    for port in (7101, 7102):
        t.redis(port)
    t.write("redis.conf", "bind 127.0.0.1\nport 6379\ndir .\nappendonly yes\nappendfsync everysec\n")
    t.start("redis-server redis.conf", "Ready to accept")
    t.export(EVERLOCK_NODES=f"{REDIS},redis://127.0.0.1:7101,redis://127.0.0.1:7102", DIR=".")
    t.run("everlock cluster init --new")
    t.follow("redis/6", "redis/5", replaced=OWN_PORT)
    t.run("redis-cli -p 6379 swapdb 0 1")
    t.follow("maintenance/1")
    t.run(f"test $({block('redis/7', OWN_PORT).splitlines()[0]}) = 1")
    t.follow("redis/7", replaced=OWN_PORT)
    t.follow("maintenance/1")
    t.run(WORKS, "it works")


def testing_a_failover(t: Terminal) -> None:
    server = t.redis()
    t.export(URL=REDIS)
    (init, _), (ping, _) = steps("redis/3")
    t.run(init)
    t.start(ping, "PONG")
    t.run("redis-cli -p 6379 save")
    stop(server)
    t.redis()
    t.run(block("redis/4"), "…paused…the server was restarted or replaced…", code=1)


def redis_cluster(t: Terminal) -> None:
    servers = [f"127.0.0.1:{port}" for port in (7101, 7102, 7103, 7104)]
    for port, bus in {7101: 8081, 7102: 8082, 7103: 9081, 7104: 9082}.items():
        t.redis(port, f"--cluster-enabled yes --cluster-port {bus} $({ROOT}/scripts/bus-options)")
    t.run(f"redis-cli --cluster create {' '.join(servers[:3])} --cluster-yes")
    for server in servers[:3]:
        t.until(f"redis-cli -u redis://{server} cluster info | grep cluster_state:ok")
    t.export(EVERLOCK_NODES=f"redis+cluster://{','.join(servers[:3])}", OLD=servers[0], NEW=servers[3])
    t.run("everlock cluster init --new")
    t.run(block("maintenance/10"))
    t.until('redis-cli --cluster check "$OLD"')
    t.export(SLOT="0", FROM=servers[3], TO=servers[0])
    t.run(f"{block('maintenance/10').splitlines()[0]}\n{block('maintenance/11')}")
    t.run(WORKS, "it works")


TESTS = [
    first_lock,
    nodes_in_memory,
    servers_for_tests,
    http_api,
    single_steps,
    stuck_lock,
    audit_log,
    admin_listener,
    history_of_a_server,
    scheduled_jobs,
    preparing_a_server,
    deployments,
    switching,
    api_keys,
    licences,
    file_of_settings,
    load_balancer,
    production,
    passwords,
    managed_service,
    upgrading,
    fencing,
    moving,
    backups,
    upkeep_of_a_server,
    testing_a_failover,
    redis_cluster,
]
