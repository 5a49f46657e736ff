#!/usr/bin/env python3
"""check_access.py PROGRAM: access ends when it is revoked, and a local user is no administrator.

A closed cluster of five gateways and an outpost behind NAT, each in its own network namespace, with other users, a port forward,
nginx as the manual sets it up, a memory limit, and kill -9.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.dont_write_bytecode = True
import fleet  # noqa: E402
from fleet import eventually  # noqa: E402

API = "http://127.0.0.1:7501"
MAKE_ADMIN = ["-H", "Content-Type: application/json", "-d", '{"may":"admin"}']
MANUAL = Path(__file__).resolve().parents[2] / "src/docs/access.md"
MEMORY = 512 << 20

FORWARD = """
import socket, threading
def copy(source, sink):
    while data := source.recv(65536):
        sink.sendall(data)
server = socket.create_server(("127.0.0.1", 8000))
while True:
    ends = server.accept()[0], socket.create_connection(("127.0.0.1", 7501))
    for pair in ends, ends[::-1]:
        threading.Thread(target=copy, args=pair, daemon=True).start()
"""

UPLOADS = """
import contextlib, gzip, socket
packed = gzip.compress(b"#" * 30_000_000)
requests = [b"POST /v1/readings HTTP/1.1\\r\\nHost: localhost\\r\\nContent-Length: 4000000\\r\\n\\r\\n" + b" " * 3_900_000] * 200
head = b"POST /write?db=x HTTP/1.1\\r\\nHost: localhost\\r\\nContent-Encoding: gzip\\r\\nContent-Length: %d\\r\\n\\r\\n"
requests += [head % len(packed) + packed] * 50 + [b"GET /v1/watch HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n"] * 100
clients = [socket.create_connection(("127.0.0.1", 7501), timeout=60) for _ in requests]
for client, request in zip(clients, requests):
    # The gateway closes connections that are too slow, as those of a busy machine are.
    with contextlib.suppress(OSError):
        client.sendall(request)
refused = 0
for client in clients[:200]:
    with contextlib.suppress(OSError):
        refused += b" 503 " in client.recv(64)
print(refused)
"""


def inside(machine, *command):
    return ["ip", "netns", "exec", machine.namespace, *command]


def curl(machine, *arguments):
    """The status and the text of a response."""
    command = inside(machine, "curl", "-sk", "--noproxy", "*", "-m", "20", "-w", "\n%{http_code}", *arguments)
    text, _, status = subprocess.run(command, text=True, capture_output=True).stdout.rpartition("\n")
    return int(status), text


def expect(machine, status, *arguments):
    found = curl(machine, *arguments)
    assert found[0] == status, f"{machine.name}: curl {arguments} gives {found}"
    return found[1]


def bearer(token):
    return "-H", f"Authorization: Bearer {token}"


def watch(machine, url, token):
    """A watch that has begun."""
    command = inside(machine, "curl", "-skNi", "--noproxy", "*", "-m", "60", *bearer(token), url)
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert " 200" in process.stdout.readline(), f"{machine.name}: {url} is refused"
    return process


def ask(machine, *arguments):
    return json.loads(machine.sensorctl("-o", "json", *arguments))


def restart_after_kill(machine):
    machine.kill()
    machine.sensorctl("cluster", "start", "--name", "fleet", "--detach")


def set_up(hub, outpost):
    hub[0].sensorctl("init", "fleet", "--name", hub[0].name)
    refused = hub[0].attempt("token", "gateway", "--outpost", "--region", "nowhere")
    assert refused.returncode and "cannot be the first gateway of the region nowhere" in refused.stderr, refused
    for machine in [*hub[1:], outpost]:
        token = hub[0].token("gateway", *(["--outpost"] if machine is outpost else []))
        command = machine.command("join", "--token-file", "-", "--name", machine.name)
        subprocess.run(command, input=token, text=True, check=True, capture_output=True)
    eventually(lambda: hub[0].sensorctl("status"), 120)


def local_users(machine, folder):
    program = shutil.copy(machine.program, folder / "sensorctl")
    person, nobody = (["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"] for user in (1000, 65534))

    def run_as(user, *arguments):
        command = [*user, "env", "-i", f"SENSORCTL_HOME={folder}/none", program, *arguments]
        return subprocess.run(inside(machine, *command), text=True, capture_output=True)

    assert run_as(person, "put", "door", "1").returncode == 0 and run_as(person, "get", "door").returncode == 0
    refused = run_as(nobody, "get", "door")
    assert refused.returncode != 0 and "sensorctl token read" in refused.stderr, refused
    refused = run_as(person, "token", "admin")
    assert refused.returncode != 0 and "sudo" in refused.stderr, refused
    store = next(machine.home.rglob("store.redb"))
    assert subprocess.run([*person, "cat", store], capture_output=True).returncode != 0
    with subprocess.Popen(inside(machine, sys.executable, "-c", FORWARD), stderr=subprocess.DEVNULL) as forward:
        try:
            eventually(lambda: expect(machine, 401, *MAKE_ADMIN, "http://127.0.0.1:8000/v1/tokens"))
        finally:
            forward.kill()


def revocation(hub):
    token = hub[1].token("read", "--name", "panel")
    eventually(lambda: [expect(machine, 200, *bearer(token), f"{API}/v1/node") for machine in hub])
    watches = [watch(machine, f"{API}/v1/watch", token) for machine in hub[:3]]
    watches.append(watch(hub[0], f"{API}/via/hub-4/v1/watch", token))
    hub[4].kill()
    hub[3].sensorctl("token", "rm", "panel")
    for process in watches:
        process.communicate(timeout=30)
    restart_after_kill(hub[4])
    eventually(lambda: expect(hub[4], 401, *bearer(token), f"{API}/v1/node"))
    restart_after_kill(hub[0])
    for machine in hub[0], hub[4]:
        trail = [event["text"] for event in ask(machine, "events")["events"]]
        assert trail.count("token panel was removed, by the owner on hub-4") == 1, trail
        assert sum(text.startswith("hub-5 joined") for text in trail) == 1, trail


def owner_of_outpost(hub: list[fleet.Machine], outpost: fleet.Machine, folder: Path) -> None:
    outpost.add_receiver(folder / "inbox")
    outpost.sensorctl("alarms", "test", "duty")
    outpost.sensorctl("restart", "--in-turn")

    rules = folder / "rules.toml"
    rules.write_text('[[alarm]]\nname = "open"\nsensor = "*:gate"\nabove = 0.5\n')
    other = hub[0].name
    for command in f"rules apply {rules}", "token admin", f"remove {other} --force", f"restart {other}", f"--node {other} reload":
        refused = outpost.attempt(*command.split())
        assert refused.returncode != 0 and "is an outpost" in refused.stderr, refused

    expect(outpost, 401, "-X", "POST", f"{API}/v1/reload")
    expect(outpost, 401, f"{API}/v1/config")
    expect(outpost, 403, f"{API}/v1/roster/backup")


def removal(hub, outpost):
    def is_refused():
        assert "removed" in expect(outpost, 403, "-d", '{"channel":"door","value":1}', f"{API}/v1/readings")

    outpost.sensorctl("put", "gate", "3")
    hub[2].sensorctl("put", "gate", "4")

    def is_shared():
        for machine in hub[4], outpost:
            assert sorted(row["value"] for row in ask(machine, "get", "gate")["readings"]) == [3, 4]

    eventually(is_shared)
    hub[0].sensorctl("remove", outpost.name)
    eventually(is_refused)
    outpost.kill()
    config = next(outpost.home.rglob("node.toml"))
    with subprocess.Popen(outpost.command("node", "--config", str(config)), stderr=subprocess.DEVNULL) as again:
        try:
            eventually(is_refused)
        finally:
            again.kill()


def behind_nginx(machine, folder):
    location = re.search(r"```nginx\n(.*?)```", MANUAL.read_text(), re.S)[1]
    plain = f"location /plain/ {{ proxy_pass {API}/; }}"
    paths = "".join(f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    server = f"server {{ listen 127.0.0.1:8080; {location} {plain} }}"
    (folder / "nginx.conf").write_text(f"daemon off; pid {folder}/pid; events {{}} http {{ access_log off; {paths} {server} }}")
    machine.configure('\n[access]\nembed_in = ["http://homeassistant.local:8123"]\n')
    with subprocess.Popen(inside(machine, "nginx", "-e", "stderr", "-c", str(folder / "nginx.conf"))) as nginx:
        try:
            url, token = "http://127.0.0.1:8080/sensors", machine.token("write")
            eventually(lambda: expect(machine, 401, f"{url}/v1/readings"))
            expect(machine, 401, *MAKE_ADMIN, "http://127.0.0.1:8080/plain/v1/tokens")
            expect(machine, 401, "http://127.0.0.1:8080/plain/v1/readings")
            page = expect(machine, 200, "-i", "-H", "Accept: text/html", f"{url}/")
            assert "frame-ancestors http://homeassistant.local:8123;" in page, page[:1000]
            expect(machine, 200, f"{url}/" + re.search(r'<script[^>]* src="(.*?)"', page)[1])
            with watch(machine, f"{url}/v1/watch?pattern=bell", token) as watching:
                expect(machine, 200, *bearer(token), "-d", '{"channel":"bell","value":1}', f"{url}/v1/readings")
                assert any('"bell"' in line for line in watching.stdout), "the watch is silent"
                watching.kill()
        finally:
            nginx.terminate()


def under_a_memory_limit(machine):
    pid = int(fleet.run(f"ip netns pids {machine.namespace}").split()[0])
    refused = subprocess.run(inside(machine, sys.executable, "-c", UPLOADS), text=True, check=True, stdout=subprocess.PIPE).stdout
    assert int(refused) > 0, "no upload was refused"
    machine.sensorctl("put", "door", "2")
    # Not a limit on the running process: the allocator has reserved more addresses than that, so no thread could start.
    peak = int(re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())[1]) << 10
    assert peak < MEMORY, f"the gateway took {peak >> 20} MiB"


def main(bed):
    began = time.monotonic()

    def passed(what):
        print(f"{time.monotonic() - began:4.0f} s  {what}", flush=True)

    bed.folder.chmod(0o755)
    hub, (outpost,) = bed.hub("hub", 5), bed.site("post", 1)
    set_up(hub, outpost)
    local_users(hub[1], bed.folder)
    passed("another user and a port forward read and write, and neither administers nor reads the store")
    revocation(hub)
    passed("a removed token loses its watches everywhere, and gateways that were killed have the same audit trail")
    owner_of_outpost(hub, outpost, bed.folder)
    passed("the owner of an outpost reloads and restarts it, and changes no rule, token or other gateway")
    removal(hub, outpost)
    passed("an outpost shares readings, and takes none once it is removed, also after kill -9")
    if shutil.which("nginx"):
        behind_nginx(hub[2], bed.folder)
        passed("behind the nginx of the manual, watches stream and the page loads below a prefix")
    else:
        print("SKIPPED: nginx, which is not installed")
    under_a_memory_limit(hub[3])
    passed("a gateway takes less than 512 MiB for 250 large uploads and 100 watchers")


if len(sys.argv) != 2:
    sys.exit(__doc__)
if not fleet.is_possible():
    print("SKIPPED: access in network namespaces, since it needs root, iproute2 and nftables")
    sys.exit(0)
with fleet.start(Path(sys.argv[1])) as started:
    main(started)
