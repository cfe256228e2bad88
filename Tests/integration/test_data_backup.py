"""The backup of the data: tables as they were at moments of a load, with nodes that die and shards that move; a cluster
that is lost with all its disks; objects that are damaged or gone."""

import datetime
import json
import random
import time

import pytest
from conftest import Cluster, wait_for
from test_disk_faults import flip_byte

pytestmark = pytest.mark.fault

KEYS = 400


def text(moment):
    """Milliseconds since 1970 as `--at` takes them."""
    time_of_day = datetime.datetime.fromtimestamp(moment / 1000, datetime.UTC)
    return time_of_day.strftime("%Y-%m-%dT%H:%M:%S") + f".{moment % 1000:03}Z"


class BackedUp(Cluster):
    """A cluster with a backup of data and metadata, and a model of what its tables held when."""

    def __init__(self, directory, *flags, data=None):
        self.data = data or directory.with_name("data")
        self.metadata = directory.with_name(directory.name + "-metadata")
        super().__init__(directory, "--data-backup-to", self.data, "--backup-to", self.metadata, *flags)
        self.model = {}
        #: (moment, table, records)
        self.moments = []
        #: (table, key, value) of each write, None for a deletion
        self.changes = []

    def up(self):
        result = super().up()
        self.wait_until_risen()
        return result

    def change(self, client, seed, table):
        """One write or deletion that the model knows, and now and then a moment to come back to."""
        held = self.model.setdefault(table, {})
        key = f"k{seed.randrange(KEYS):04}".encode()
        if seed.random() < 0.2:
            client.hdel(table, key)
            held.pop(key, None)
        else:
            held[key] = f"{table}-{seed.random()}".encode()
            client.hset(table, key, held[key])
        self.changes.append((table, key, held.get(key)))
        if seed.random() < 0.02:
            self.moments.append((int(time.time() * 1000), table, dict(held)))
            # The next write is of another millisecond.
            time.sleep(0.002)

    def load(self, seed, tables, seconds):
        """For so long, and on a machine that stalls until there is a new moment."""
        end, known = time.monotonic() + seconds, len(self.moments)
        with self.redis(timeout=30) as client:
            while time.monotonic() < end or len(self.moments) == known:
                self.change(client, seed, seed.choice(tables))

    def work(self, *words, **options):
        result = self.kvctl(*words, timeout=options.pop("timeout", 120), **options)
        assert result.returncode == 0, f"{words}: {result.stderr}{result.stdout}\n{self.log_tails()}"
        return result

    def store_everything(self, *names):
        """`data-backup now`, after which the moment of the request can be had of these tables."""
        asked = int(time.time() * 1000)
        self.work("backup", "now", "--scope", "data")
        newest = {table["name"]: table["newest"] for table in self.json("backup", "points")["tables"]}
        assert all(newest[name] >= asked for name in names), (asked, newest)

    def restore(self, moment, table, name, *flags):
        """Starts it; returns the operation."""
        self.work("table", "restore", table, "--at", text(moment), "--as", name, "--no-wait", *flags)
        return name

    def wait_for_tables(self, *names, seconds=120):
        def there():
            present = {table["name"]: table["state"] for table in self.json("table", "list")["tables"]}
            failed = [one for one in self.json("ops", "list")["operations"]
                      if one["kind"] == "restoreTable" and one["step"] == "failed"]
            assert not failed, failed
            return all(present.get(name) == "active" for name in names)
        wait_for(there, seconds, "restored tables")

    def records(self, table):
        with self.redis(timeout=60) as client:
            return dict(client.hgetall(table))


@pytest.fixture
def backed_up(tmp_path):
    cluster = BackedUp(tmp_path / "cluster", "--nodes", "4", "--spares", "0")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.parametrize("moments", [8, pytest.param(300, marks=pytest.mark.long)])
@pytest.mark.rules
@pytest.mark.real_timers
def test_any_moment_while_nodes_die_and_shards_move(backed_up, moments):
    cluster, seed = backed_up, random.Random(1)
    cluster.work("table", "create", "range", "--split", "k0200")
    cluster.work("table", "create", "hash", "--partition", "hash", "--vranges", "4", "--engine", "btree")
    tables = ["range", "hash"]
    cluster.load(seed, tables, 4)
    shard = cluster.json("shard", "list", "range")["shards"][0]["id"]
    cluster.work("shard", "move", shard, "--wait")
    cluster.load(seed, tables, 3)
    victim = cluster.groups()[0]["leader"]
    cluster.kill(victim)
    # Nobody knows of a write that fails whether it came about.
    cluster.wait_until_caught_up_but(victim)
    cluster.load(seed, tables, 4)
    cluster.start(victim)
    cluster.load(seed, tables, 3)
    while len(cluster.moments) < moments:
        cluster.load(seed, tables, 1)
    # The accident: one table is gone, the other one overwritten.
    dropped, overwritten = dict(cluster.model["range"]), dict(cluster.model["hash"])
    accident = int(time.time() * 1000)
    time.sleep(1.1)
    cluster.work("table", "drop", "range", "--yes")
    with cluster.redis() as client:
        client.hset("hash", mapping={f"k{number:04}": "wrong" for number in range(KEYS)})
    cluster.work("backup", "now", "--scope", "data")
    cluster.restore(accident, "range", "range")
    cluster.restore(accident, "hash", "hash-before")
    drawn = seed.sample(cluster.moments, moments)
    for first in range(0, moments, 30):
        chosen = {f"at-{number}": moment for number, moment in enumerate(drawn[first:first + 30], first)}
        for name, (moment, table, _) in chosen.items():
            cluster.restore(moment, table, name)
        cluster.wait_for_tables("range", "hash-before", *chosen)
        for name, (moment, table, records) in chosen.items():
            assert cluster.records(name) == records, f"{table} at {text(moment)}"
    assert cluster.records("range") == dropped
    assert cluster.records("hash-before") == overwritten
    assert set(cluster.records("hash").values()) == {b"wrong"}
    # A part of the keys, which lie on all shards of a HASH table.
    for name, table, whole in [("part-range", "range", dropped), ("part-hash", "hash", overwritten)]:
        cluster.restore(accident, table, name, "--from", "k0100", "--to", "k0300")
        cluster.wait_for_tables(name)
        assert cluster.records(name) == {key: value for key, value in whole.items()
                                         if b"k0100" <= key < b"k0300"}
    cluster.work("backup", "drill", "hash", "--wait")
    refused = cluster.kvctl("table", "restore", "hash", "--at", "300d", "--as", "old")
    assert refused.returncode == 7 and "hash" in refused.stderr, refused.stderr


@pytest.mark.rules
def test_a_lost_site(tmp_path):
    cluster, seed = BackedUp(tmp_path / "lost", "--nodes", "3", "--spares", "0"), random.Random(2)
    try:
        cluster.up()
        cluster.work("table", "create", "range", "--split", "k0200")
        cluster.work("config", "set", "split.rate", "4321")
        cluster.wait_until_risen()
        cluster.work("quota", "set", "--user", "anna", "--bytes", "1MiB")
        cluster.work("user", "add", "anna", "--no-password", "--allow", "range=read")
        with cluster.redis() as client:
            client.set("plain", "value")
        cluster.load(seed, ["range"], 4)
        # What each key may hold afterwards: what it held two seconds before the end, or anything since.
        possible = {key: {value} for key, value in cluster.model["range"].items()}
        known = len(cluster.changes)
        time.sleep(2)
        # What is written in the last two seconds may be lost.
        cluster.load(seed, ["range"], 0.3)
        cluster.kill(*cluster.daemons)
        cluster.kvctl("playground", "down", "--wipe", "--yes")
        found = BackedUp(tmp_path / "found", "--nodes", "4", "--spares", "0", "--groups", "3",
                         data=cluster.data)
        try:
            found.up()
            found.wait_until_risen()
            found.work("backup", "restore", "--from", cluster.metadata, "--dry-run")
            found.work("backup", "restore", "--from", cluster.metadata)
            after = found.records("range")
            for _, key, value in cluster.changes[known:]:
                possible.setdefault(key, {None}).add(value)
            assert after.keys() <= possible.keys()
            assert {key: after.get(key) for key, values in possible.items() if after.get(key) not in values} == {}
            with found.redis() as client:
                assert client.get("plain") == b"value"
                client.set("another", "value")
            assert found.work("config", "get", "split.rate").stdout.strip() == "4321"
            assert [(quota["name"], quota["bytesLimit"]) for quota in found.json("quota", "list")["quotas"]] == [("anna", 1 << 20)]
            assert "anna" in {user["name"] for user in found.json("user", "list")["users"]}
            # Whoever was interrupted runs it again.
            again = found.kvctl("backup", "restore", "--from", cluster.metadata, "-o", "json", timeout=120)
            assert again.returncode == 0 and "range" in json.loads(again.stdout)["present"], again.stderr
            found.work("backup", "now", "--scope", "data")
            listed = {table["name"]: table for table in found.json("backup", "points")["tables"]}
            assert listed["range"]["newest"] > 0
        finally:
            found.kvctl("playground", "down")
    finally:
        cluster.kvctl("playground", "down")


def test_damage_is_named_and_passed_by(backed_up):
    cluster, seed = backed_up, random.Random(3)
    cluster.redis().execute_command("KV.CREATE", "t")
    cluster.load(seed, ["t"], 3)
    cluster.work("backup", "now", "--scope", "data")
    cluster.work("backup", "verify", "--scope", "data")
    # By its beginning the newest object with changes: every bit of it is needed for the newest moment.
    victim = max((path for path in cluster.data.iterdir() if "-c-" in path.name),
                 key=lambda path: path.stat().st_mtime)
    flip_byte(victim, victim.stat().st_size // 2)
    found = cluster.kvctl("backup", "verify", "--scope", "data", "-o", "json")
    assert found.returncode == 5 and victim.name in found.stdout, found.stdout + found.stderr
    assert "RK066" in cluster.kvctl("doctor").stdout
    moment, _, records = cluster.moments[0]
    cluster.restore(moment, "t", "before")
    cluster.wait_for_tables("before")
    assert cluster.records("before") == records


@pytest.mark.long
def test_a_place_that_was_emptied_is_told(backed_up):
    cluster = backed_up
    cluster.redis().execute_command("KV.CREATE", "t")
    cluster.load(random.Random(5), ["t"], 1)
    cluster.work("backup", "now", "--scope", "data")
    for moment, cause in ("30d", "it begins at"), ("2100-01-01", "in the future"):
        refused = cluster.kvctl("backup", "keep", "--at", moment)
        assert refused.returncode != 0 and cause in refused.stderr, refused
    # Until then a table counts as new.
    time.sleep(30)
    cluster.work("backup", "now", "--scope", "data")
    for path in cluster.data.iterdir():
        path.unlink(missing_ok=True)
    refused = cluster.kvctl("backup", "now", "--scope", "data")
    assert refused.returncode != 0, refused
    wait_for(lambda: "was emptied" in cluster.kvctl("doctor").stdout, what="a finding")
    wait_for(lambda: cluster.kvctl("backup", "now", "--scope", "data").returncode == 0, 120, "new copies")
    cluster.restore(int(time.time() * 1000), "t", "again")
    cluster.wait_for_tables("again")
    assert cluster.records("again") == cluster.model["t"]
