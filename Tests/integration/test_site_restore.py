"""Restoring a lost cluster: the runbooks in sequence, checks before changes, and damage during a restore."""

import json
import re
import secrets
import shutil
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager

import pytest
from conftest import BINARIES, Cluster, _running, free_port, run, wait_for
from harness.releases import programs_of
from mixed_cluster import start_converting_router
from runbooks import FOLDER, Shell, blocks
from s3_double import S3Double
from test_data_backup import text
from test_disk_faults import flip_byte

pytestmark = [pytest.mark.fault, pytest.mark.extended]

ONE_NODE = ("--nodes", "1", "--replicas", "1", "--groups", "1", "--spares", "0")
ORDERS = {f"k{number}".encode(): secrets.token_bytes(500) for number in range(20)}
CART = {f"f{number}".encode(): bytes(20_000) for number in range(6)}


@contextmanager
def site(directory, *flags, environment=None):
    cluster = Cluster(directory, *flags, environment=environment)
    try:
        cluster.up()
        cluster.wait_until_risen()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def expect(code, cluster, *words):
    result = cluster.kvctl(*words, timeout=120)
    assert result.returncode == code, f"{words}: {result.stdout}{result.stderr}\n{cluster.log_tails()}"
    return result


def flush(cluster):
    wait_for(lambda: cluster.kvctl("backup", "now").returncode == 0, 60, "a complete backup")


def credentials(path, store):
    path.write_text(f"[default]\naws_access_key_id = {store.access}\naws_secret_access_key = {store.secret}\n")
    return path


def follow(shell, page, kinds=("", "changes")):
    commands = [command for kind, block in blocks(FOLDER / page) if kind in kinds for command in block]
    assert commands, page
    for command in commands:
        output, code = shell.run(command.text)
        assert code == 0, f"{page}: {command.text}\n{output}"


def files_with(cluster, *texts):
    return [path for path in cluster.directory.rglob("*")
            if path.is_file() and path.name != "backup.key"
            and any(one.encode() in path.read_bytes() for one in texts)]


def test_the_runbooks_in_sequence(tmp_path):
    """Playgrounds stand in for the installed packages, which test_installation.py covers."""
    key = tmp_path / "backup.key"
    key.write_text(run("kvctl", "backup", "key").stdout)
    with closing(S3Double()) as store:
        store.page = 1000
        keys = credentials(tmp_path / "keys", store)
        with site(tmp_path / "lost", *ONE_NODE, "--backup-destination", store.place(), "--backup-key", key,
                  environment=store.environment) as lost:
            shutil.copy(key, lost.directory)
            shell = Shell(lost, PLACE=f"'{store.place()}'", KEYS=keys)
            follow(shell, "install-by-hand.md", ["changes"])
            lost.redis().set("greeting", "hello", ex=3600)
            expect(0, lost, "table", "create", "orders")
            lost.redis().hset("orders", mapping=ORDERS)
            expect(0, lost, "user", "add", "anna", "--no-password", "--allow", "orders=read")
            flush(lost)
            follow(shell, "backup.md", ["changes"])
            follow(shell, "lose-a-site.md")
            lost.kill(*lost.daemons)

        writes = []

        def read_only(action):
            if action in ("PUT", "DELETE"):
                writes.append(action)
                return 403, "AccessDenied"
            return None
        store.access, store.secret, store.error = "AKREADER", "may-only-read", read_only
        before = dict(store.objects)
        with site(tmp_path / "new", *ONE_NODE, "--backup-destination", tmp_path / "new-backup") as new:
            shutil.copy(key, new.directory)
            shell, client = Shell(new, SOURCE=store.place(), KEYS=credentials(keys, store)), new.redis()
            follow(shell, "install-by-hand.md", ["changes"])
            assert client.set("health", "ok") and client.delete("health")
            follow(shell, "lose-a-site.md", ["elsewhere"])
            assert client.hgetall("orders") == ORDERS
            assert client.get("greeting") == b"hello" and client.ttl("greeting") > 0
            assert sorted(client.keys()) == [b"greeting", b"orders"]
            assert "anna" in {user["name"] for user in new.json("user", "list")["users"]}
            flush(new)
            expect(0, new, "backup", "verify")
        assert files_with(new, store.secret, key.read_text().strip()) == []
        assert not writes and store.objects == before


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    """Of three nodes, with a hash that a router of release 0.5 has converted. Its only catalog is older than all tables but `orders` and `votes`."""
    top = tmp_path_factory.mktemp("lost")
    data = top / "backup/data"
    programs = programs_of("0.5", tmp_path_factory)
    for lost in _running(top / "cluster", "--nodes", "3", "--spares", "0", "--backup-destination", top / "backup", released=programs.parent):
        start_converting_router(lost, "router-1", programs)
        client = lost.redis()
        expect(0, lost, "config", "set", "split.rate", "4321")
        client.execute_command("KV.CREATE", "orders")
        client.execute_command("KV.CREATE", "votes", "CONSISTENCY", "QUORUM")
        flush(lost)
        catalog = max(data.glob("*-m-*"))
        early = catalog.read_bytes()
        expect(0, lost, "table", "create", "late", "--engine", "btree")
        for table in "orders", "votes", "late":
            client.hset(table, mapping=ORDERS)
        client.set("greeting", "hello")
        for field, value in CART.items():
            client.hset("cart:9", field, value)
        wait_for(lambda client=client: b"cart:9" in client.execute_command("KV.TABLES"), what="a converted hash")
        flush(lost)
        lost.kill(*lost.daemons)
    for path in data.glob("*-m-*"):
        path.unlink()
    catalog.write_bytes(early)
    return top / "backup"


def check_restored(cluster):
    client = cluster.redis()
    assert [client.hgetall(table) for table in ("orders", "votes", "late", "cart:9")] == [ORDERS] * 3 + [CART]
    assert sorted(client.keys()) == [b"cart:9", b"greeting", b"late", b"orders", b"votes"]
    assert cluster.json("table", "describe", "late")["engine"] == "BTREE"


def test_a_small_used_cluster_takes_the_restore_once_all_checks_pass(backup, tmp_path):
    restore = ("backup", "restore", "--from", backup, "-o", "json")
    with site(tmp_path / "new", *ONE_NODE) as new:
        client = new.redis()
        client.execute_command("KV.CREATE", "first")
        client.execute_command("KV.DROP", "first")
        client.set("health", "ok")
        for dry in ["--dry-run"], []:
            assert "--replicas" in expect(7, new, *restore, *dry).stdout
            refused = json.loads(expect(7, new, *restore, "--replicas", "1", *dry).stdout)
            assert [problem["name"] for problem in refused["problems"]] == ["_keys"]
        assert new.kvctl("config", "get", "split.rate").stdout.strip() != "4321"
        assert client.keys() == [b"health"] and client.delete("health")

        expect(0, new, *restore, "--replicas", "1")
        check_restored(new)
        assert new.kvctl("config", "get", "split.rate").stdout.strip() == "4321"
        expect(0, new, "config", "set", "split.rate", "8765")
        again = json.loads(expect(0, new, *restore, "--replicas", "1").stdout)
        assert len(again["present"]) == 5 and not again["operations"]
        assert new.kvctl("config", "get", "split.rate").stdout.strip() == "8765"
        expect(0, new, *restore, "--replicas", "1", "--reapply-metadata")
        assert new.kvctl("config", "get", "split.rate").stdout.strip() == "4321"
        assert client.delete("cart:9") and client.set("cart:9", "free again")


def test_missing_metadata_is_reported(tmp_path):
    backup = tmp_path / "backup"
    with site(tmp_path / "lost", *ONE_NODE, "--backup-destination", backup) as lost:
        flush(lost)
        early = set(backup.glob("metadata/snapshot-*"))
        expect(0, lost, "user", "add", "anna", "--no-password")
        expect(0, lost, "table", "create", "orders")
        moment = text(int(time.time() * 1000) + 1)
        flush(lost)
        lost.kill(*lost.daemons)
    with site(tmp_path / "new", *ONE_NODE) as new:
        def plan(code, *flags):
            return json.loads(expect(code, new, "backup", "restore", "--dry-run", "-o", "json", *flags).stdout)

        plan(0, "--from", backup, "--at", moment)
        plan(0, "--data-from", backup / "data")
        expect(1, new, "backup", "restore", "--from", tmp_path / "nowhere")
        for path in backup.glob("metadata/log-*"):
            path.unlink()
        for source in [backup / "data"], [backup, "--at", moment]:
            assert [problem["name"] for problem in plan(7, "--from", *source)["problems"]] == ["metadata"]
        for path in set(backup.glob("metadata/*")) - early:
            path.unlink()
        assert any("orders" in note for note in plan(0, "--from", backup)["notes"])


def restores(cluster):
    return [one for one in cluster.json("ops", "list")["operations"] if one["kind"] == "restoreTable"]


@pytest.mark.parametrize("is_killed", [False, True])
def test_secrets_are_supplied_again_after_a_controller_restart(backup, tmp_path, is_killed):
    with closing(S3Double()) as store, site(tmp_path / "new", *ONE_NODE) as new, ExitStack() as stack:
        store.page = 1000
        store.objects = {f"prod/{path.relative_to(backup)}": path.read_bytes() for path in backup.glob("*/*")}
        # The store fails from the first restore on, so none can finish.
        log = new.directory / "logs/controller-1.log"
        store.error = lambda _: (503, "SlowDown") if "operationStarted" in log.read_text() else None
        restore = ("backup", "restore", "--from", store.place(), "--replicas", "1",
                   "--credentials", credentials(tmp_path / "keys", store))
        waiting = stack.enter_context(subprocess.Popen([BINARIES / "kvctl", *restore, "--dir", new.directory]))
        stack.callback(waiting.kill)
        wait_for(lambda: len(restores(new)) == 5, 60, "started restores")
        if is_killed:
            waiting.kill()
        new.kill("controller-1", "node-1")
        store.error = lambda _: None
        new.start("controller-1")
        new.start("node-1")
        if is_killed:
            wait_for(lambda: any("credentials" in one["note"] for one in restores(new)), what="a note")
            expect(0, new, *restore)
        else:
            assert waiting.wait(120) == 0
        check_restored(new)


def test_a_damaged_object_fails_a_table_restore_and_its_dry_run(tmp_path):
    with site(tmp_path / "cluster", *ONE_NODE, "--backup-destination", tmp_path / "backup") as cluster:
        expect(0, cluster, "table", "create", "orders")
        cluster.redis().hset("orders", "early", "value")
        flush(cluster)
        cluster.redis().hset("orders", "late", secrets.token_bytes(50_000))
        moment = text(int(time.time() * 1000) + 1)
        flush(cluster)
        large = [path for path in (tmp_path / "backup/data").glob("[!.]*-[cp]-*") if path.stat().st_size > 50_000]
        for path in large:
            flip_byte(path, 1000)
        [victim] = [path for path in large if "-c-" in path.name]
        restore = ("table", "restore", "orders", "--as", "copy", "--at")
        failed = expect(1, cluster, *restore, moment, "--wait")
        assert victim.name in failed.stdout + failed.stderr
        assert victim.name in expect(7, cluster, *restore, moment, "--dry-run").stderr
        [operation] = restores(cluster)
        expect(0, cluster, *restore, re.findall(r"\d{4}-\S+Z", operation["outcome"])[-1], "--wait")
        assert cluster.redis().hgetall("copy") == {b"early": b"value"}


@contextmanager
def secure_site(top, name, port):
    """A controller and a node with the CA root secret in `top`; gives a kvctl with full permissions."""
    controllers, data = f"127.0.0.1:{port}", top / f"{name}-controller"

    def kvctl(*words):
        return run("kvctl", *words, "--controllers", controllers, "--identity", data / "security")

    with ExitStack() as stack:
        def start(program, *flags):
            process = stack.enter_context(subprocess.Popen([
                BINARIES / program, *flags, "--listen-admin", f"127.0.0.1:{free_port()}",
                "--data-backup-to", top / "data"]))
            stack.callback(process.kill)

        start("kvcontrollerd", "--name", "c", "--data", data, "--listen-rpc", controllers, "--security-mode",
              "require", "--security-seal", top / "secret", "--replicas-default", "1", "--groups-initial", "1",
              "--backup-to", top / f"{name}-metadata")
        wait_for(lambda: kvctl("security", "status").returncode == 0, what="a controller")
        start("kvnode", "--data", top / f"{name}-node", "--controllers", controllers, "--join-controller", data,
              "--name", "n", "--listen-rpc", f"127.0.0.1:{free_port()}")
        wait_for(lambda: kvctl("backup", "now", "--scope", "data").returncode == 0, 60, "a node")
        yield kvctl


def test_revocations_come_back_and_a_shared_destination_is_only_read(tmp_path):
    for name in "secret", "password":
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(secrets.token_hex(32))
    port, password = free_port(), ("--password-file", tmp_path / "password")

    def laptop(user, *words):
        return run("kvctl", *words, "--context", user, env={"XDG_CONFIG_HOME": str(tmp_path / "config")})

    with secure_site(tmp_path, "lost", port) as kvctl:
        wait_for(lambda: kvctl("table", "create", "orders").returncode == 0, what="a table")
        fingerprint = re.search(r"[0-9a-fA-F:]{32,}", kvctl("security", "status").stdout)[0]
        for user in "kept", "revoked":
            kvctl("user", "add", user, "--role", "admin", *password).check_returncode()
            laptop(user, "user", "login", user, "--controllers", f"127.0.0.1:{port}", "--fingerprint", fingerprint,
                   *password).check_returncode()
        kvctl("certs", "revoke", "user", "revoked", "--yes").check_returncode()
        wait_for(lambda: kvctl("backup", "now", "--scope", "data").returncode == 0, 60, "a data backup")
        kvctl("backup", "now").check_returncode()
    pattern = next((tmp_path / "data").glob("*-m-*")).name.lstrip(".")[:16] + "-*"

    def objects():
        return {path.name: path.read_bytes() for path in (tmp_path / "data").glob(pattern)}
    before = objects()
    with secure_site(tmp_path, "new", port) as kvctl:
        restored = kvctl("backup", "restore", "--from", tmp_path / "lost-metadata")
        assert restored.returncode == 0, restored
        assert "orders" in laptop("kept", "table", "list").stdout
        assert laptop("revoked", "table", "list").returncode == 4
    assert before and objects() == before
