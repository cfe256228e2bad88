"""Clusters that a release left below the lowest format version: they are refused, or upgraded offline with all their data.

Each test records its cluster with the released programs, so the commands before the upgrade have that release's names.
"""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import redis
from conftest import BINARIES, Cluster, free_port, is_alive, run, wait_for
from harness.releases import programs_of

pytestmark = pytest.mark.fault

LOWEST_FORMAT = 7
EXIT_CONFIGURATION = 78
OFFLINE = {"KVCONTROLLERD_UPGRADE_OFFLINE": "true", "KVNODE_UPGRADE_OFFLINE": "true"}
#: At this rate a copy of the table lasts long enough to be interrupted.
SLOW_COPIES = {"KVNODE_COPY_RATE": "256KiB", "KVNODE_LOG_CHECKPOINT": "256KiB", "KVNODE_LOG_RETAIN": "0"}
RECORDS = 6_000
TABLE = "orders"


class OldCluster(Cluster):
    """A playground that released programs create, and the records that its tables must hold."""

    def __init__(self, directory: Path, factory: pytest.TempPathFactory):
        super().__init__(directory)
        self.factory = factory
        self.tables: dict[str, dict[bytes, bytes]] = {}

    def configure(self, release: str, *flags: str | Path) -> None:
        """Release "0.5" stands for a cluster of 0.4 that runs 0.5 and is not finalized."""
        self.flags = ("--controllers", "3", "--disks", "2", *flags)
        self.environment = dict(SLOW_COPIES)
        self.binaries = programs_of("0.4" if release == "0.5" else release, self.factory)

    def create(self, release: str, engine: str, *flags: str | Path) -> None:
        self.configure(release, *flags)
        self.up()
        if release != "0.1":
            self.wait_until_risen()
        if release == "0.5":
            self.down()
            self.binaries = programs_of(release, self.factory)
            self.up()
        self.client().execute_command("KV.CREATE", TABLE, "ENGINE", engine)
        self.write(TABLE, {b"k%06d" % number: os.urandom(400) for number in range(RECORDS)})

    def client(self) -> redis.Redis:
        if "--secure" not in self.flags:
            return self.redis(timeout=30)
        identity = self.directory / self.info["identity"]
        return self.redis(timeout=30, ssl=True, ssl_check_hostname=False, ssl_ca_certs=identity / "certificate.pem",
                          ssl_certfile=identity / "certificate.pem", ssl_keyfile=identity / "key.pem")

    def write(self, table: str, records: dict[bytes, bytes]) -> None:
        pipeline = self.client().pipeline(transaction=False)
        for key, value in records.items():
            pipeline.hset(table, key, value)
        pipeline.execute()
        self.tables.setdefault(table, {}).update(records)

    def change(self, turn: int) -> None:
        """Overwrites, inserts and deletes records on both sides of any copy's cursor."""
        client = self.client()
        for number in range(turn, RECORDS, 300):
            key, deleted = b"k%06d" % number, b"k%06d" % (number + 7)
            self.write(TABLE, {key: b"turn %d" % turn, key + b"+": b"new"})
            client.hdel(TABLE, deleted)
            self.tables[TABLE].pop(deleted, None)

    def work(self, *arguments: object) -> None:
        result = self.kvctl(*arguments)
        assert result.returncode == 0, result.stdout + result.stderr

    @contextlib.contextmanager
    def interrupted(self, *arguments: object) -> Iterator[None]:
        """Runs kvctl in the background, and kills it at the end of the block."""
        command = [self.binaries / "kvctl", *map(str, arguments), "--dir", self.directory]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as kvctl:
            try:
                yield
            finally:
                kvctl.kill()

    def other_group(self, shard: dict[str, int]) -> int | str:
        """Returns a target for the shard: another group with its engine, or a new one."""
        engines = {group["id"]: group["engine"] for group in self.groups()}
        others = [group for group, engine in engines.items() if group != shard["group"] and engine == engines[shard["group"]]]
        return others[0] if others else "new"

    def kill_all(self) -> None:
        """Leaves etcd running."""
        self.kill(*(name for name, daemon in self.daemons.items() if daemon["pid"] and is_alive(daemon["pid"])))

    def identity_files(self, node: str) -> list[Path]:
        return sorted((self.directory / node).glob("data*/identity"))

    def interrupt_upgrade(self) -> None:
        """Upgrades one controller, which has no majority unless etcd is used, and one of the two disks of a node."""
        self.binaries = BINARIES
        first, second = self.identity_files("node-1")
        before = second.read_bytes()
        for name in ("controller-1", "node-1"):
            self.kvctl("playground", "start", name, "--timeout", "1s", env=OFFLINE)
        wait_for(lambda: f"in-force {LOWEST_FORMAT}" in first.read_text(), what="a raised disk")
        self.kill_all()
        second.write_bytes(before)

    def upgrade(self) -> None:
        self.binaries, self.environment = BINARIES, {}
        self.up()
        assert self.json("upgrade", "status")["level"] == LOWEST_FORMAT

    def check(self) -> None:
        client = self.client()
        for table, records in self.tables.items():
            found = client.hgetall(table)
            assert sorted(key for key, _ in found.items() ^ records.items())[:10] == [], table


@pytest.fixture
def old(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldCluster]:
    cluster = OldCluster(tmp_path / "cluster", tmp_path_factory)
    yield cluster
    cluster.kvctl("playground", "down")


def splitting(old: OldCluster) -> None:
    [shard] = old.json("shards", TABLE)["shards"]
    old.work("split", TABLE, "--at", "k001000", "--to", old.other_group(shard), "--no-wait")
    time.sleep(1)
    old.change(1)


def reversing(old: OldCluster) -> None:
    """The former target alone has the writes that it accepted before the move was cancelled."""
    [shard] = old.json("shards", TABLE)["shards"]
    move = old.json("move", shard["id"], "--to", old.other_group(shard), "--no-wait")["id"]
    time.sleep(2)
    old.change(1)
    old.work("ops", "cancel", move, "--no-wait")
    old.change(2)


def receiving_a_snapshot(old: OldCluster) -> None:
    # These writes truncate the log.
    for turn in range(40):
        old.write(TABLE, {b"filler%d" % turn: os.urandom(500_000)})
    old.work("replace", "node-2", "--no-wait")
    log = old.directory / "logs/node-4.log"
    wait_for(lambda: "receiving a snapshot" in log.read_text(), what="a snapshot")


def restoring(old: OldCluster) -> None:
    time.sleep(1.5)
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    time.sleep(1.5)
    old.work("data-backup", "now")
    old.work("restore-table", TABLE, "--at", moment, "--as", "restored", "--no-wait")
    time.sleep(1)


def converting_a_hash(old: OldCluster) -> None:
    """`KV.PUT` converts an inline hash. It is not awaited, and repeats a field, so that either outcome is right."""
    fields = {b"f%d" % number: b"x" * 100 for number in range(100)}
    old.write("large:hash", fields)
    connection = old.client().connection_pool.get_connection()
    connection.send_command("KV.PUT", "large:hash", "f0", fields[b"f0"])
    time.sleep(0.005)


def decommissioning(old: OldCluster) -> None:
    with old.interrupted("node", "decommission", "node-2", "--yes"):
        wait_for(lambda: "drain" in old.kvctl("ops", "list").stdout, what="a drain")


def finalizing(old: OldCluster) -> None:
    old.pause("node-4")
    identity = old.identity_files("node-1")[0]
    with old.interrupted("upgrade", "finalize", "--yes"):
        wait_for(lambda: f"level {LOWEST_FORMAT}" in identity.read_text(), what="a marked disk")


def case(release: str, state: Callable[[OldCluster], None], engine: str, *flags: str, gate: bool = False) -> object:
    name = "-".join([release, state.__name__, engine, *(flag.lstrip("-") for flag in flags)])
    return pytest.param(release, state, engine, flags, id=name, marks=[] if gate else [pytest.mark.extended])


ETCD = ("--metadata", "etcd")


@pytest.mark.parametrize(("release", "state", "engine", "flags"), [
    case("0.1", splitting, "LSM", *ETCD),
    case("0.1", reversing, "BTREE"),
    case("0.1", receiving_a_snapshot, "LSM"),
    case("0.3", splitting, "BTREE", "--secure", gate=True),
    case("0.3", reversing, "LSM", *ETCD),
    case("0.3", receiving_a_snapshot, "BTREE", "--secure", *ETCD),
    case("0.3", restoring, "LSM"),
    case("0.3", converting_a_hash, "LSM"),
    case("0.4", splitting, "BTREE", *ETCD),
    case("0.4", receiving_a_snapshot, "LSM", "--secure"),
    case("0.4", decommissioning, "BTREE", "--spares", "0"),
    case("0.5", splitting, "LSM", "--secure", *ETCD),
    case("0.5", finalizing, "BTREE"),
])
def test_an_interrupted_cluster_is_upgraded_whole(old, release, state, engine, flags):
    backup = ("--data-backup-to", old.directory.with_name("backup")) if state is restoring else ()
    old.create(release, engine, *flags, *backup)
    expected = dict(old.tables[TABLE])
    state(old)
    old.kill_all()
    old.interrupt_upgrade()
    old.upgrade()
    old.check()
    old.change(3)
    old.work("cluster", "wait", "--for", "idle", "--timeout", "90s")
    if state is restoring:
        old.tables["restored"] = expected
    old.check()
    old.work("table", "verify", TABLE)
    if "--secure" in flags:
        assert old.json("security", "status")["mode"] == "require"


@pytest.mark.extended
@pytest.mark.parametrize("release", ["0.3", "0.4"])
def test_a_cluster_that_was_being_created_keeps_its_authentication(old, release):
    """These releases stored the security state only at format version 3. A paused node holds the cluster below it."""
    old.configure(release, "--secure")
    with old.interrupted("playground", "up", "--detach", "--port-base", old.port_base, *old.flags):
        wait_for(lambda: old.identity_files("node-1"), what="the first node")
        old.pause("node-1")
        wait_for(lambda: old.pid("router-1"), what="the last daemon")
    old.kill_all()
    old.upgrade()
    assert old.json("security", "status")["mode"] == "require"
    with pytest.raises(redis.RedisError):
        old.redis().set("anonymous", "value")


def contents(directory: Path) -> dict[Path, tuple[int, int]]:
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in directory.rglob("*")}


@pytest.mark.parametrize(("release", "flags"), [
    pytest.param("0.1", (), marks=pytest.mark.extended, id="0.1"),
    pytest.param("0.4", ETCD, marks=pytest.mark.extended, id="0.4-etcd"),
    pytest.param("0.5", (), id="0.5"),
])
def test_daemons_refuse_an_old_store_and_change_nothing(old, release, flags):
    old.create(release, "LSM", *flags)
    arguments = {name: Path(f"/proc/{old.pid(name)}/cmdline").read_text().split("\0")[1:-1]
                 for name in ("controller-1", "node-1")}
    old.kill_all()
    for name, program in (("controller-1", "kvcontrollerd"), ("node-1", "kvnode")):
        before = contents(old.directory / name)
        refused = run(program, *arguments[name], timeout=30)
        said = refused.stdout + refused.stderr
        assert refused.returncode == EXIT_CONFIGURATION, said
        assert "kvctl upgrade finalize" in said and "kvctl cluster upgrade --offline" in said
        assert contents(old.directory / name) == before
    if release == "0.5":
        old.binaries = programs_of("0.4", old.factory)
    old.up()
    old.check()


@pytest.mark.extended
def test_new_daemons_neither_join_nor_raise_a_live_cluster(old, tmp_path):
    old.create("0.5", "LSM", "--open")
    controllers = ",".join(controller["rpc"] for controller in old.info["controllers"])
    for program, *flags in (("kvnode", f"--data={tmp_path / 'new'}", f"--listen-rpc=127.0.0.1:{free_port()}"),
                            ("kvrouter", f"--listen-resp=127.0.0.1:{free_port()}")):
        log = tmp_path / f"{program}.log"
        command = [BINARIES / program, "--name=new", f"--controllers={controllers}",
                   f"--listen-admin=127.0.0.1:{free_port()}", *flags]
        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as daemon:
            try:
                wait_for(lambda log=log: "kvctl cluster upgrade --offline" in log.read_text(), what="the refusal")
                # The controller looks at the daemons' versions twice a second.
                time.sleep(1.5)
            finally:
                daemon.kill()
    assert old.json("upgrade", "status")["level"] == LOWEST_FORMAT - 1
    assert "new" not in [node["name"] for node in old.json("nodes")["nodes"]]
    assert not (tmp_path / "new/identity").exists()


@pytest.mark.parametrize("flags", [pytest.param((), id="embedded"),
                                   pytest.param(ETCD, marks=pytest.mark.extended, id="etcd")])
def test_check_config_refuses_an_old_store_and_never_raises_it(old, flags):
    old.create("0.5", "LSM", *flags)
    arguments = {name: Path(f"/proc/{old.pid(name)}/cmdline").read_text().split("\0")[1:-1]
                 for name in ("controller-1", "node-1")}
    old.kill_all()
    for name, program in (("controller-1", "kvcontrollerd"), ("node-1", "kvnode")):
        before = contents(old.directory / name)
        refused = run(program, *arguments[name], "--check-config")
        assert refused.returncode == EXIT_CONFIGURATION, refused.stderr
        assert "kvctl cluster upgrade --offline" in refused.stderr
        allowed = run(program, *arguments[name], "--check-config", "--upgrade-offline=true")
        assert allowed.returncode == 0, allowed.stderr
        assert contents(old.directory / name) == before
