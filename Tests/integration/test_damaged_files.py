"""A node with two disks is started after something has happened to a drawn file or directory on one of them.

It has the only replicas, so no other one hides what it does. Whatever was damaged:

- the node starts, and serves all that is on its other disk;
- every way of reading gives exactly what was written, or an error;
- with an empty directory in the place of that disk it starts too, and no disk has failed.

Each damage meets a copy of the same cluster.
"""

import os
import random
import shutil
from pathlib import Path

import pytest
import redis
from conftest import _running, is_alive, wait_for
from test_disk_faults import flip_byte
from test_faults import seed_of
from test_metrics import page, value

pytestmark = [pytest.mark.fault, pytest.mark.long]

NODE = "node-1"
DAMAGES = 24
#: Of the largest table: the LSM engine has several files in one level.
LARGE_BYTES = 200 << 20


@pytest.fixture
def cluster(tmp_path):
    yield from _running(
        tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--disks", "2",
        environment={"KVROUTER_REQUEST_DEADLINE": "200ms"})


def insist(command, *arguments, **options):
    """The router gives up soon, so that tables on a lost disk take little time."""
    wait_for(lambda: command(*arguments, **options) >= 0, 60, "a write")


def write_tables(cluster, generator):
    """Of both engines, on both disks: {table: records}."""
    client, tables = cluster.redis(timeout=60), {}
    for number, engine in enumerate(("LSM", "LSM", "BTREE", "BTREE")):
        table = f"{engine.lower()}-{number}"
        assert cluster.kvctl("table", "create", table, "--engine", engine.lower()).returncode == 0
        size = generator.choice((20_000, 50_000, 100_000)) if number == 0 else generator.choice((10, 300, 3_000))
        records = {generator.randbytes(12): generator.randbytes(size)
                   for _ in range(LARGE_BYTES // size if number == 0 else 2_000)}
        keys = list(records)
        for start in range(0, len(keys), 50):
            insist(client.hset, table, mapping={key: records[key] for key in keys[start:start + 50]})
        gone = generator.sample(keys, 20)
        insist(client.hdel, table, *gone)
        tables[table] = {key: records[key] for key in sorted(records.keys() - gone)}
    return tables


def disks_of(cluster, tables):
    """{table: its data directory}"""
    node = cluster.daemons[NODE]
    groups = {table: cluster.group_of(table)["id"] for table in tables}

    def find():
        disks = {int(group["group"]): group["disk"] for group in page(node, "/debug/groups")["groups"]}
        assert disks.keys() >= set(groups.values())
        return {table: Path(node["data"][disks[group]]) for table, group in groups.items()}
    return wait_for(find, what="all groups on the node's page")


def copy(source, target):
    """Table files never change, so a second name will do."""
    def copy_file(one, other):
        if not one.endswith(("/reserve", "/reserve-for-drops")):
            (os.link if one.endswith(".sst") else shutil.copy2)(one, other)
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, copy_function=copy_file)


# Damage

def draw_file(node, generator, but=None):
    """Any byte's, or less often any file. Space that is only reserved does not count."""
    files = sorted(path for path in node.glob("data*/**/*")
                   if path.is_file() and path.stat().st_size and path.name not in ("reserve", "reserve-for-drops", but))
    lengths = [len(path.read_bytes().rstrip(b"\0")) or 1 if path.suffix == ".log" else path.stat().st_size for path in files]
    [(path, length)] = generator.choices(list(zip(files, lengths, strict=True)), generator.choice((None, lengths, lengths)))
    # The copy keeps what it had.
    os.replace(shutil.copy2(path, path.with_name("own")), path)
    return path, length


def rot(node, generator):
    """Files have at their ends what leads to the rest. The pages of B+ trees have no checksums, and promise nothing."""
    path, length = draw_file(node, generator, but="data.mdb")
    near = generator.randrange(min(length, 4_096))
    offset = generator.choice((near, length - 1 - near, generator.randrange(length)))
    flip_byte(path, offset)
    return path, f"has another byte at {offset} of {length}"


def cut_short(node, generator):
    path, length = draw_file(node, generator)
    left = generator.choice((0, generator.randrange(length)))
    os.truncate(path, left)
    return path, f"has {left} bytes of {length} left"


def remove(node, generator):
    path = generator.choice(sorted([*node.glob("data*"), *node.glob("data*/**/*")]))
    shutil.rmtree(path) if path.is_dir() else path.unlink()
    return path, "is gone"


# Reading: each way gives records in the order of their keys.

def listed(client, table, keys, generator):
    cursor, limit = b"", generator.choice((30, 1_000))
    while cursor is not None:
        cursor, fields = client.execute_command("KV.LIST", table, "LIMIT", limit, "CURSOR", cursor)
        yield from zip(fields[0::3], fields[1::3], strict=True)


def scanned(client, table, keys, generator):
    return client.hscan_iter(table, count=generator.choice((30, 1_000)))


def fetched(client, table, keys, generator):
    for start in range(0, len(keys), 100):
        yield from zip(keys[start:start + 100], client.hmget(table, keys[start:start + 100]), strict=True)


def is_read(client, table, records, generator):
    """False after an error."""
    way = generator.choice((listed, scanned, fetched))
    try:
        found = dict(way(client, table, list(records), generator))
    except redis.ResponseError:
        return False
    wrong = [key for key in records.keys() | found.keys() if found.get(key) != records.get(key)]
    if wrong:
        pytest.fail(f"{table}, {way.__name__}: {len(wrong)} of {len(records)} records are wrong or missing, and no error")
    return True


def start(cluster, *names):
    """Without waiting for groups that may never have a leader."""
    for name in names:
        cluster.kvctl("playground", "start", name, "--timeout", "100ms")


def check_reads(cluster, tables, spared, generator):
    client = cluster.redis(timeout=60)

    def is_served(table):
        if not is_alive(cluster.daemons[NODE].get("pid")):
            pytest.fail(f"{NODE} has ended, though it has another disk")
        return is_read(client, table, tables[table], generator)

    for table in spared:
        wait_for(lambda table=table: is_served(table), 60, f"the records of {table}")
    for table in sorted(tables.keys() - spared):
        is_served(table)


def test_damage_costs_its_disk_at_most_and_is_never_served(cluster, tmp_path):
    generator = random.Random(seed_of(1))
    tables = write_tables(cluster, generator)
    disks = disks_of(cluster, tables)
    assert len(set(disks.values())) == 2, disks
    wait_for(lambda: not value(cluster.daemons[NODE], "kvnode_compactions_running"), 60, "the end of compactions")
    cluster.down()
    copy(cluster.directory, tmp_path / "whole")
    for _ in range(DAMAGES):
        copy(tmp_path / "whole", cluster.directory)
        path, what = generator.choice((rot, rot, rot, rot, cut_short, remove))(cluster.directory / NODE, generator)
        print(path, what, flush=True)
        [disk] = {disk for disk in disks.values() if path.is_relative_to(disk)}
        spared = [table for table in tables if disks[table] != disk]
        start(cluster, "controller-1", NODE, "router-1")
        check_reads(cluster, tables, spared, generator)
        if generator.random() < 0.2:
            print("an empty directory takes the place of its disk", flush=True)
            cluster.kill(NODE)
            shutil.rmtree(disk, ignore_errors=True)
            disk.mkdir()
            start(cluster, NODE)
            check_reads(cluster, tables, spared, generator)
            assert not value(cluster.daemons[NODE], "kvnode_disk_failed")
        cluster.kill(*cluster.daemons)
