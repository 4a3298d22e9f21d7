#!/usr/bin/env -S python3 -B
"""Records what a release wrote and offered, for the tests in server/tests/program/releases.

    scripts/upgrade/fixtures.py RELEASE BINARY [FIRST_PORT]

RELEASE is a commit and BINARY its `keelson`, with its `keelson-operator`, `keelson-load` and `simtest` in the same directory.
Needs etcdctl 3.6 or later on the PATH and six free ports on loopback.
Writes simtest/compat/releases/RELEASE/: each NAME.tar.gz has data or backup directories and record.txt, what the release served
from them. simtest/compat/surface.txt lists its subcommands, flags, routes, metrics and chart values.
"""

import base64
import http.client
import json
import random
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from launcher import Members, Processes, until

ROOT = Path(__file__).resolve().parents[2]
OTHER_BINARIES = ("keelson-operator", "keelson-load", "simtest")
THREE_GROUPS = ("--raft-groups=3", "--raft-boundaries=/g,/p")
DEADLINE_SECONDS = 120


def wait_for(condition: Callable[[], object], what: str) -> None:
    until(what, condition, DEADLINE_SECONDS, errors=())


class Cluster(Members):
    """Members m1, m2, ... in one directory. Peers use Unix sockets there, so the fixtures need no fixed ports."""

    def __init__(self, binary: str, first_port: int, size: int) -> None:
        self.temporary = tempfile.TemporaryDirectory()
        self.directory = Path(self.temporary.name)
        super().__init__(Processes(self.directory), binary, range(1, size + 1), first_port - 1, 1)
        self.ports = {f"m{n + 1}": first_port + n for n in range(size)}
        self.port = first_port
        self.login: list[str] = []

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.temporary.cleanup()

    def peer_url(self, n: int) -> str:
        return f"unix://m{n}:2380"

    def start(self, *flags: str) -> None:
        for n in self.numbers:
            self.start_member(n, *flags)
        wait_for(self.is_ready, "the members")

    def start_member(self, n: int, *flags: str) -> None:
        common = [f"--advertise-client-urls=unix://m{n}:2379", "--log-segment-bytes=1048576", "--log-level=error"]
        self.launch(n, *common, *flags, cwd=self.directory, stderr=None)

    def is_ready(self) -> bool:
        if any(process.poll() is not None for process in self.running.values()):
            sys.exit("a member has exited")
        return all(self.page("/readyz", port)[0] == 200 for port in self.ports.values())

    def page(self, path: str, port: int | None = None) -> tuple[int | None, str]:
        connection = http.client.HTTPConnection("127.0.0.1", port or self.port, timeout=DEADLINE_SECONDS)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")
        except OSError:
            return None, ""
        finally:
            connection.close()

    def peer_status(self, path: str) -> int:
        connection = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.connect(str(self.directory / "m1:2380"))
            connection.request("GET", path)
            return connection.getresponse().status

    def etcdctl(self, *words: str) -> list[str]:
        return ["etcdctl", f"--endpoints=127.0.0.1:{self.port}", "--command-timeout=60s", "-w=json", *self.login, *words]

    def run(self, *words: str, stdin: bytes = b"", check: bool = True) -> bytes:
        return subprocess.run(self.etcdctl(*words), input=stdin, stdout=subprocess.PIPE, check=check).stdout

    def get(self, *words: str) -> dict[str, Any]:
        return json.loads(self.run(*words))

    def keelson(self, *words: str, stdin: str = "") -> str:
        endpoints = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        command = [self.binary, *words, f"--endpoints={endpoints}", *self.login]
        return subprocess.run(command, cwd=self.directory, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout

    def txn(self, *operations: str) -> None:
        self.run("txn", stdin=("\n" + "\n".join(operations) + "\n\n\n").encode())

    def revision(self) -> int:
        return self.get("get", "none")["header"]["revision"]

    def archive(self, target: Path, *names: str) -> None:
        def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
            entry.uid = entry.gid = entry.mtime = 0
            entry.uname = entry.gname = ""
            return entry if entry.isfile() or entry.isdir() or entry.islnk() else None

        with tarfile.open(target, "w:gz", format=tarfile.USTAR_FORMAT) as archive:
            for name in ("record.txt", *names):
                archive.add(self.directory / name, name, filter=anonymous)


def change_keys(cluster: Cluster, tag: str) -> None:
    """Every kind of change, with inline values and values in the log. Three groups divide the keys at /g and /p."""
    lease, renewed, revoked = (f"{cluster.get('lease', 'grant', str(ttl))['ID']:x}" for ttl in (900000, 800000, 700000))
    cluster.txn(*(f"put /{part}/{tag}/{n} {tag}-{n}-{'x' * 30 * n}" for part in "ahq" for n in range(6)))
    cluster.run("put", "/a/counter", tag)
    cluster.run("put", f"/a/{tag}/empty", "")
    cluster.run("put", f"/h/{tag}/\u00e9 \t", stdin=bytes(range(256)))
    for key, holder in ((1, lease), (2, lease), (3, renewed), (4, revoked)):
        cluster.run("put", f"/q/{tag}/{key}", f"leased {key}", f"--lease={holder}")
    cluster.run("put", f"/q/{tag}/2", "moved to another lease", f"--lease={renewed}")
    cluster.run("put", f"/q/{tag}/3", "detached")
    cluster.run("lease", "keep-alive", "--once", renewed)
    cluster.run("lease", "revoke", revoked)
    cluster.run("del", f"/a/{tag}/1")
    cluster.run("put", f"/a/{tag}/1", "created again")
    cluster.run("put", "/z", tag)
    # One key twice in one revision.
    cluster.txn("del --from-key /z", f"put /z {tag}-again")
    cluster.run("del", "--range", f"/h/{tag}/2", f"/h/{tag}/5")


def churn(cluster: Cluster, tag: str, rounds: int) -> None:
    """Fills segments with values that the next round overwrites, and the memtable with their versions."""
    for n in range(rounds):
        cluster.txn(*(f"put /h/churn/{key} {f'{tag}{n}-{key}.' * 150}" for key in range(100)))


def write_objects(cluster: Cluster, tag: str) -> None:
    """Values that only a dictionary compresses well: they repeat each other, but not themselves."""
    shared = random.Random(0).randbytes(1000).hex()
    cluster.txn(*(f"put /{part}/objects/{n} {tag}-{n}-{shared}" for part in "hq" for n in range(8)))


def train_dictionaries(cluster: Cluster) -> None:
    def has_both() -> object:
        write_objects(cluster, "sample")
        return re.search(r"^keelson_compression_dictionaries [2-9]", cluster.page("/metrics")[1], re.MULTILINE)

    wait_for(has_both, "the dictionaries")


def compact(cluster: Cluster) -> int:
    revision = cluster.revision()
    cluster.run("compaction", str(revision))
    return revision


def add_users(cluster: Cluster) -> None:
    for words in (
        "role add root", "role add reader", "role add writer",
        "role grant-permission reader --prefix read /a/", "role grant-permission reader read /z",
        "role grant-permission writer readwrite /h /q",
        "user add root:root-password", "user add alice:alice-password", "user add nopass --no-password",
        "user grant-role root root", "user grant-role alice reader", "user grant-role alice writer", "auth enable",
    ):
        cluster.run(*words.split())
    cluster.login = ["--user=root:root-password"]


def row(kv: dict[str, Any]) -> str:
    value = base64.b64decode(kv.get("value", ""))
    numbers = " ".join(f"{name}={kv.get(name, 0)}" for name in ("create_revision", "mod_revision", "version", "lease"))
    return f"{text(kv['key'])} {numbers} value={len(value)}:{zlib.crc32(value):08x}"


def text(encoded: str) -> str:
    return "".join(chr(byte) if 32 < byte < 127 else f"%{byte:02x}" for byte in base64.b64decode(encoded))


def record(cluster: Cluster, compacted: int) -> None:
    """Writes the lines that server/tests/program/releases/record.rs makes from the current server."""
    header = cluster.get("get", "none")["header"]
    lines = [f"identity cluster={header['cluster_id']} member={header['member_id']}"]
    for member in sorted(cluster.get("member", "list")["members"], key=lambda member: member["ID"]):
        lines.append(f"member {member['ID']} {member['name']} {','.join(member['peerURLs'])} {','.join(member.get('clientURLs', []))}")
    lines.append(f"revision {header['revision']} compacted={compacted}")
    lines += [f"alarm {alarm['memberID']} {alarm['alarm']}" for alarm in cluster.get("alarm", "list").get("alarms", [])]
    for lease in sorted(lease["id"] for lease in cluster.get("lease", "list")["leases"]):
        found = cluster.get("lease", "timetolive", "--keys", f"{lease:x}")
        lines.append(f"lease {lease} granted={found['granted-ttl']} keys={','.join(sorted(map(text, found['keys'] or [])))}")
    if cluster.login:
        lines.append(f"auth revision={cluster.get('auth', 'status')['authRevision']}")
        for user in cluster.get("user", "list")["users"]:
            lines.append(f"user {user} roles={','.join(cluster.get('user', 'get', user).get('roles', []))}")
        for role in cluster.get("role", "list")["roles"]:
            lines.append(f"role {role}")
            for it in cluster.get("role", "get", role).get("perm", []):
                lines.append(f"permission {role} {it.get('permType', 0)} {text(it.get('key', ''))}..{text(it.get('range_end', ''))}")
    for revision in range(max(compacted, 1), header["revision"] + 1):
        rows = [row(kv) for kv in cluster.get("get", "", "--from-key", f"--rev={revision}").get("kvs", [])]
        lines.append(f"range {revision} keys={len(rows)} crc={zlib.crc32(''.join(rows).encode()):08x}")
    lines += [f"key {it}" for it in rows]
    command = cluster.etcdctl("watch", "", "--prefix", f"--rev={max(compacted, 1)}")
    with subprocess.Popen(command, stdout=subprocess.PIPE) as watch:
        assert watch.stdout is not None
        for response in watch.stdout:
            events = json.loads(response)["Events"]
            lines += [f"event {'delete' if event.get('type') else 'put'} {row(event['kv'])}" for event in events]
            if events[-1]["kv"]["mod_revision"] == header["revision"]:
                watch.kill()
    (cluster.directory / "record.txt").write_text("\n".join(lines) + "\n")


def record_state(cluster: Cluster) -> None:
    """Writes state.json: what subcommands print with --json about the state that etcd's API does not show."""
    def rows(command: str, *fields: str) -> list[dict[str, Any]]:
        return [{name: it[name] for name in fields} for it in map(json.loads, cluster.keelson(command, "--json").splitlines())]

    state = {command: [json.loads(cluster.keelson(*command.split(), "--json"))] for command in ("policy", "ranges policy")}
    state["ranges"] = rows("ranges", "key", "range_end", "group", "keys")
    state["sets"] = rows("sets", "set", "members", "groups", "ranges", "history_until")
    (cluster.directory / "state.json").write_text(json.dumps(state, indent=1) + "\n")


def source(release: str, path: str) -> str:
    shown = subprocess.run(["git", "-C", ROOT, "show", f"{release}:{path}"], capture_output=True, text=True, check=False)
    if shown.returncode != 0:
        sys.exit(f"{release} has no {path}: name a commit of this repository, and run the fixtures.py of that commit")
    return shown.stdout


def commands(binary: str, words: list[str]) -> set[str]:
    """The flags and subcommands that the help of `BINARY WORDS` lists, and theirs."""
    shown = subprocess.run([binary, *words, "--help"], capture_output=True, text=True, check=True)
    help_text, name = shown.stdout + shown.stderr, " ".join([Path(binary).name, *words])
    lines = {f"command {name}"}
    flags = re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)|\[(--[\w-]+)\]", help_text, re.MULTILINE)
    lines |= {f"flag {name} {flag}" for spellings in flags for flag in spellings if flag}
    listed = re.search(r"^Commands:\n((?:  .*\n)+)", help_text, re.MULTILINE)
    for command in re.findall(r"^  (\w[\w-]*)", listed[1], re.MULTILINE) if listed and name != "keelson" else []:
        if command != "help":
            lines |= commands(binary, [*words, command])
    return lines


def surface(release: str, cluster: Cluster) -> set[str]:
    """Candidates for subcommands and routes come from the release's source; its binary confirms them."""
    lines = commands(cluster.binary, [])
    for command in re.findall(r'^ {8}"(\w+)" => ', source(release, "server/tools/src/commands/mod.rs"), re.MULTILINE):
        if command != "help":
            lines |= commands(cluster.binary, [command])
    paths = re.findall(r'\.route\("([^"{]+)"', source(release, "server/member/src/http/mod.rs"))
    lines |= {f"peer-route {path}" for path in paths if cluster.peer_status(path) != 404}
    paths += ["/debug/pprof/", "/debug/pprof/profile?seconds=1"]
    paths += [f"/{page}/{check}" for page in ("livez", "readyz") for check in re.findall(r"\[\+\](\w+)", cluster.page(f"/{page}?verbose")[1])]
    gateway = re.findall(r'^    \("([^"]+)", Method', source(release, "server/member/src/gateway/routes.rs"), re.MULTILINE)
    paths += [f"/{version}/{path}" for version in ("v3", "v3beta") for path in gateway]
    lines |= {f"route {path}" for path in paths if cluster.page(path)[0] not in (None, 404)}
    return lines | metrics(cluster, "metric")


def metrics(cluster: Cluster, kind: str) -> set[str]:
    pages = "".join(cluster.page("/metrics", port)[1] for port in cluster.ports.values())
    lines = {f"{kind} {name} {type_}" for name, type_ in re.findall(r"^# TYPE (\S+) (\S+)", pages, re.MULTILINE)}
    methods = re.findall(r'^grpc_server_started_total\{grpc_method="(\w+)",grpc_service="([\w.]+)"', pages, re.MULTILINE)
    return lines | {f"rpc /{service}/{method}" for method, service in methods}


def schema_values(root: dict[str, Any], schema: dict[str, Any], path: str) -> Iterator[tuple[str, str]]:
    """Each value below `path` with each type or constant that it accepts, as simtest/compat/src/charts.rs finds them."""
    if "$ref" in schema:
        schema = root["definitions"][schema["$ref"].split("/")[-1]]
    types = schema.get("type", [])
    yield from ((path, it) for it in ([types] if isinstance(types, str) else types))
    yield from ((path, json.dumps(it)) for it in schema.get("enum", []))
    for choice in schema.get("anyOf", []):
        yield from schema_values(root, choice, path)
    for name, inner in (*schema.get("properties", {}).items(), ("*", schema.get("additionalProperties")), ("*", schema.get("items"))):
        if isinstance(inner, dict):
            yield from schema_values(root, inner, f"{path}.{name}")


def chart_values(release: str, chart: str) -> set[str]:
    """What the chart's schema accepts, and which of those values its templates name."""
    schema = json.loads(source(release, f"charts/{chart}/values.schema.json"))
    values = set(schema_values(schema, schema, chart))
    files = source(release, f"charts/{chart}/templates").splitlines()[2:]
    named = {name for file in files for name in re.findall(r"\.(\w+)", source(release, f"charts/{chart}/templates/{file}"))}
    lines = {f"chart-value {path} {accepted}" for path, accepted in values}
    return lines | {f"chart-template {path}" for path, _ in values if "." in path and path.split(".")[-1] in named}


def fill(cluster: Cluster, *flags: str) -> int:
    cluster.start("--memtable-bytes=65536", "--bcrypt-cost=4", *flags)
    train_dictionaries(cluster)
    cluster.keelson("policy", "set", "-", stdin="quotas: [{prefix: /h/, soft_keys: 500, hard_keys: 1000, hard_bytes: 64MiB}]")
    # The ranges stay as recorded.
    cluster.keelson("ranges", "pause")
    change_keys(cluster, "compacted")
    write_objects(cluster, "compacted")
    compacted = compact(cluster)
    write_objects(cluster, "kept")
    add_users(cluster)
    return compacted


def save(cluster: Cluster, out: Path, name: str, compacted: int) -> None:
    cluster.keelson("backup", "--to=backup")
    change_keys(cluster, "latest")
    cluster.keelson("backup", "--to=backup")
    record(cluster, compacted)
    cluster.archive(out / f"{name}-backup.tar.gz", "backup")
    write_objects(cluster, "unflushed")
    cluster.run("del", "/a/counter")
    record(cluster, compacted)
    record_state(cluster)
    cluster.kill()
    cluster.archive(out / f"{name}.tar.gz", "state.json", *cluster.ports)


def fill_two_sets(cluster: Cluster) -> int:
    compacted = fill(cluster, "--replication-factor=3", "--raft-boundaries=/g,/p")
    # From set 0, which keeps their history: leased keys and compressed values.
    cluster.keelson("ranges", "move", "/p", "--to=2", "--wait")
    return compacted


def save_with_standby(cluster: Cluster, out: Path) -> set[str]:
    """Adds the standby m2 to a cluster of one. It copies the compacted store, and then follows the log. Returns the voter's metrics."""
    def has_caught_up() -> bool:
        return f"\netcd_debugging_mvcc_current_revision {cluster.revision()}\n" in cluster.page("/metrics", cluster.port + 1)[1]

    compacted = fill(cluster)
    cluster.keelson("sets", "add-member", "0", "m2=unix://m2:2380", "--standby")
    cluster.start_member(2, "--initial-cluster-state=existing")
    wait_for(has_caught_up, "the standby's copy")
    wait_for(lambda: all(member.get("name") for member in cluster.get("member", "list")["members"]), "the standby's name")
    change_keys(cluster, "latest")
    wait_for(has_caught_up, "the standby")
    record(cluster, compacted)
    record_state(cluster)
    lines = metrics(cluster, "standby-metric")
    cluster.kill()
    cluster.archive(out / "standby.tar.gz", "state.json", "m1", "m2")
    return lines


def back_up_and_kill(cluster: Cluster) -> None:
    cluster.start(*THREE_GROUPS)
    change_keys(cluster, "before")
    cluster.keelson("backup", "--to=backup")
    cluster.kill()


def save_recovered(binary: str, port: int, out: Path) -> None:
    """Recovers a cluster of one with three groups, and backs it up to one location before and after that."""
    with Cluster(binary, port, 1) as cluster:
        back_up_and_kill(cluster)
        subprocess.run([binary, "recover", "--data-dir=m1"], cwd=cluster.directory, check=True)
        cluster.start(*THREE_GROUPS)
        compacted = cluster.revision()
        change_keys(cluster, "after")
        cluster.keelson("backup", "--to=backup")
        record(cluster, compacted)
        cluster.kill()
        cluster.archive(out / "recovered.tar.gz", "m1", "backup")


def save_restored(binary: str, port: int, out: Path) -> None:
    """Restores a backup of three groups twice: m1 has raised its revision and served, and `unstarted` has yet to."""
    with Cluster(binary, port, 1) as cluster:
        back_up_and_kill(cluster)
        (cluster.directory / "m1").rename(cluster.directory / "lost")
        for name in ("m1", "unstarted"):
            restore = [binary, "restore", "--from=backup", f"--data-dir={name}", "--log-segment-bytes=1048576", *THREE_GROUPS]
            subprocess.run(restore, cwd=cluster.directory, check=True)
        cluster.start(*THREE_GROUPS)
        compacted = cluster.revision()
        cluster.run("put", "/a/counter", "after")
        record(cluster, compacted)
        cluster.kill()
        cluster.archive(out / "restored.tar.gz", "m1", "unstarted")


def record_release(release: str, binary: str, port: int, out: Path) -> set[str]:
    def further_metrics(cluster: Cluster, kind: str) -> set[str]:
        return {line for line in metrics(cluster, kind) if line.replace(kind, "metric", 1) not in lines}

    def lacks() -> set[str]:
        documented = re.findall(r"^\| `(\w+)` \| (?:counter|gauge|histogram|summary) ", source(release, "docs/reference/metrics.md"), re.MULTILINE)
        return set(documented) - {line.split()[1] for line in lines}

    def has_all_metrics(cluster: Cluster) -> bool:
        cluster.revision()
        lacking = lacks()
        lines.update(line for line in metrics(cluster, "optional-metric") if line.split()[1] in lacking)
        return not lacks()

    lines = {line for name in OTHER_BINARIES for line in commands(str(Path(binary).with_name(name)), [])}
    lines |= chart_values(release, "keelson") | chart_values(release, "keelson-operator")
    lines |= {f"operator-route {path}" for path in re.findall(r'"(/\w+)" (?:\||=>)', source(release, "operator/src/run.rs"))}
    with Cluster(binary, port, 1) as cluster:
        compacted = fill(cluster, "--enable-pprof", f"--listen-status-urls=http://127.0.0.1:{port + 1}")
        lines |= surface(release, cluster)
        # Not the page's asset files, which only the page itself requests.
        paths = ["/", *re.findall(r'\.route\("([^"]+)"', source(release, "server/member/src/http/status/mod.rs"))]
        lines |= {f"status-route {path}" for path in paths if cluster.page(path, port + 1)[0] not in (None, 404)}
        save(cluster, out, "one-member", compacted)
    with Cluster(binary, port, 6) as cluster:
        compacted = fill_two_sets(cluster)
        lines |= further_metrics(cluster, "sets-metric")
        save(cluster, out, "two-sets", compacted)
    save_recovered(binary, port, out)
    save_restored(binary, port, out)
    with Cluster(binary, port, 1) as cluster:
        lines |= {line for line in save_with_standby(cluster, out) if line.removeprefix("standby-") not in lines}
    with Cluster(binary, port, 3) as cluster:
        compacted = fill(cluster, *THREE_GROUPS)
        lines |= further_metrics(cluster, "cluster-metric")
        save(cluster, out, "three-groups", compacted)
        cluster.start("--metrics=extensive", "--peer-auto-tls")
        wait_for(lambda: has_all_metrics(cluster), "every metric of the release's manual")
    return lines


def main() -> None:
    words = sys.argv
    if len(words) not in (3, 4):
        sys.exit(__doc__)
    release, binary, port = words[1], str(Path(words[2]).resolve()), int((words + ["15500"])[3])
    source(release, "Cargo.toml")  # Exits, before anything is written, unless it is a commit.
    out = ROOT / "simtest" / "compat" / "releases" / release
    out.mkdir(parents=True, exist_ok=True)
    lines = record_release(release, binary, port, out)
    (ROOT / "simtest" / "compat" / "surface.txt").write_text("\n".join(sorted(lines)) + "\n")


if __name__ == "__main__":
    main()
