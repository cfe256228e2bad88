"""Restores from a damaged data backup are exact or fail, and `verify` predicts which."""

import json
import random
import shutil
import time

import pytest
from conftest import run, wait_for
from test_data_backup import BackedUp, text

pytestmark = pytest.mark.fault

ONE_NODE = ("--nodes", "1", "--replicas", "1", "--spares", "0")
VALUE_BYTES = 8000
DAMAGE = ("missing", "truncated", "flipped", "listing cut")


class Site(BackedUp):
    """Writes records that are each uploaded in an object of their own."""

    def __init__(self, directory):
        super().__init__(directory, *ONE_NODE)
        self.seed = random.Random(53)
        #: (table, key, value, milliseconds before the request, and after the response)
        self.writes = []

    def objects_with_records(self):
        return sorted(path for path in self.data.glob("????????????????-c-????????????????-????????????????")
                      if path.stat().st_size > VALUE_BYTES)

    def write(self, table, key=None):
        key, value, start = key or b"k%d" % len(self.writes), self.seed.randbytes(VALUE_BYTES), time.time()
        before = len(self.objects_with_records())
        with self.redis(timeout=30) as client:
            client.hset(table, key, value)
        self.writes.append((table, key, value, start * 1000, time.time() * 1000))
        wait_for(lambda: len(self.objects_with_records()) > before, 60, "the upload")

    def wait_for_name(self, table):
        wait_for(lambda: any(entry["name"] == table and entry["newest"]
                             for entry in self.json("backup", "points")["tables"]), 60, "the catalog")

    def pages_since(self, start):
        return [path for path in self.data.glob("????????????????-p-????????????????-????????????????")
                if path.stat().st_mtime >= start]

    def remove_pages(self):
        """A new cluster may copy pages in its first seconds, which would cover for a damaged object."""
        for page in self.pages_since(0):
            page.unlink()

    def damaged_copy(self, name, damage):
        copy = self.data.with_name(f"{name}-{damage}".replace(" ", "-"))
        shutil.copytree(self.data, copy, dirs_exist_ok=True)
        content = bytearray((copy / name).read_bytes())
        if damage == "missing":
            (copy / name).unlink()
        elif damage == "truncated":
            (copy / name).write_bytes(content[:self.seed.randrange(len(content))])
        elif damage == "flipped":
            content[self.seed.randrange(len(content))] ^= 1 << self.seed.randrange(8)
            (copy / name).write_bytes(content)
        else:
            for path in copy.iterdir():
                if path.name >= name:
                    path.unlink()
        return copy

    def source(self, copy):
        return "--from", self.metadata, "--data-from", copy

    def check(self, table, records, complete_until=float("inf"), nothing_after=float("inf")):
        own = [write[1:] for write in self.writes if write[0] == table]
        required = {key for key, _, _, end in own if end < complete_until}
        allowed = {key: value for key, value, start, _ in own if start <= nothing_after + 1}
        assert required <= records.keys() <= allowed.keys()
        assert all(allowed[key] == value for key, value in records.items())


def verify(*source):
    result = run("kvctl", "backup", "verify", "--scope", "data", *source, "-o", "json")
    return result.returncode, json.loads(result.stdout or "{}")


@pytest.fixture
def site(tmp_path):
    cluster = Site(tmp_path / "lost")
    try:
        cluster.up()
        cluster.work("table", "create", "orders")
        cluster.wait_for_name("orders")
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.fixture
def target(tmp_path):
    cluster = BackedUp(tmp_path / "new", *ONE_NODE, data=tmp_path / "new-data")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def restore(target, *flags):
    """Returns the exit code, the report and the restored tables' records, and drops the tables again."""
    def tables():
        return [table["name"] for table in target.json("table", "list")["tables"] if table["name"] != "_keys"]
    result = target.kvctl("backup", "restore", *flags, "-o", "json", timeout=120)
    print(flags, result.returncode, result.stderr)
    records = {name: target.records(name) for name in tables()}
    for name in records:
        target.work("table", "drop", name, "--yes")
    wait_for(lambda: not tables(), 60, "the drops")
    return result.returncode, json.loads(result.stdout or "{}"), records


def test_verify_finds_a_break_without_the_cluster(site):
    site.write("orders")
    site.write("orders")
    site.kill(*site.daemons)
    code, intact = verify("--from", site.data)
    assert code == 0 and intact["isRestorable"], intact
    site.remove_pages()
    victim = site.objects_with_records()[0].name
    for damage in DAMAGE:
        code, found = verify("--from", site.damaged_copy(victim, damage))
        assert code == 5 and not found["isRestorable"], (damage, found)
        if damage != "listing cut":
            orders, = (table for table in found["tables"] if table["name"] == "orders")
            assert not orders["isComplete"] and 0 < orders["latestRestorable"] < site.writes[0][4]
            assert damage == "missing" or victim in orders["objects"]
    assert verify("--from", site.data, "--cluster", "0" * 16)[0] == 7
    assert verify("--from", site.data, "--cluster", "x")[0] == 2


@pytest.mark.extended
def test_verify_finds_a_missing_object_that_no_catalog_lists(site):
    for _ in range(5):
        start = time.time() - 1
        site.write("orders")
        site.write("orders")
        site.objects_with_records()[-2].unlink()
        result = site.kvctl("backup", "verify", "--scope", "data", "-o", "json")
        # A new page repairs the break.
        if not site.pages_since(start):
            break
    assert result.returncode == 5, result.stdout
    assert "orders" in [finding["name"] for finding in json.loads(result.stdout)["findings"]]


@pytest.mark.extended
@pytest.mark.parametrize("damage", ["missing", "flipped"])
@pytest.mark.parametrize("options", [(), ("--consistency", "quorum", "--vranges", "2")], ids=["led", "quorum"])
def test_a_restore_stops_at_a_break_or_skips_it(site, target, damage, options):
    site.work("table", "create", "carts", *options)
    site.wait_for_name("carts")
    # One key, because a break does not affect other key ranges.
    for _ in range(3):
        site.write("carts", b"k")
    site.kill(*site.daemons)
    site.remove_pages()
    source = site.source(site.damaged_copy(site.objects_with_records()[1].name, damage))
    for flag, version in [("--incomplete", 0), ("--skip-gaps", 2)]:
        code, report, records = restore(target, *source, flag)
        assert code == 5 and "carts" in [problem["name"] for problem in report["problems"]], report
        assert records["carts"] == {b"k": site.writes[version][2]}


@pytest.mark.extended
@pytest.mark.parametrize("damage", DAMAGE)
def test_each_damaged_object(site, target, damage):
    site.write("orders")
    site.work("backup", "now", "--scope", "data")
    site.write("orders")
    site.write("orders")
    while site.pages_since(site.writes[-2][3] / 1000 - 0.1):
        site.write("orders")
    site.kill(*site.daemons)
    names = sorted(path.name for path in site.data.glob("????????????????-?-????????????????-????????????????"))
    newest = [name for name in names if "-c-" in name][-1]
    codes = set()
    for name in names:
        source = site.source(site.damaged_copy(name, damage))
        _, prediction = verify(*source)
        dry = restore(target, *source, "--dry-run")[0]
        code, report, records = restore(target, *source)
        assert code == dry == (0 if prediction.get("isRestorable") else 7), (name, prediction, report)
        codes.add(code)
        if code == 0:
            # The loss of the newest object looks like an earlier crash.
            at, = (table["at"] for table in report["tables"] if table["table"] == "orders")
            site.check("orders", records["orders"], at if (name, damage) == (newest, "missing") else float("inf"))
            continue
        assert not records
        for table in prediction.get("tables", []):
            latest = table["latestRestorable"]
            if table["name"] == "orders" and not table["isComplete"] and latest:
                assert text(latest) in json.dumps(report["problems"])
                code, report, records = restore(target, *source, "--at", text(latest))
                # Otherwise the break directly follows the table's creation.
                if latest > site.writes[0][3]:
                    assert code == 0, report
                    site.check("orders", records["orders"], latest, latest)
    assert 7 in codes


@pytest.mark.extended
def test_a_quiet_table_is_copied_again_after_a_deletion(site):
    settled = time.time() + 30
    site.work("config", "set", "data-backup.keep", "1m")
    site.write("orders")
    with site.redis() as client:
        client.hdel("orders", "k0")

    def is_copied():
        site.work("backup", "now", "--scope", "data")
        time.sleep(2)
        return site.pages_since(settled)
    wait_for(is_copied, 100, "a new page")
