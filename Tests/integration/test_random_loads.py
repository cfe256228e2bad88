"""One node gets drawn loads on tables of both engines, while an operator works and long work of a drawn kind never ends.

Behind each load, whatever it was:

- the node has no more memory than its metrics tell of, and a fixed amount;
- checkpoints have kept up: a restart would replay no more than `log.checkpoint` says.
"""

import random
import re
from pathlib import Path

import pytest
from conftest import _running, preloadable, run, wait_for
from test_faults import seed_of
from test_metrics import value

pytestmark = [pytest.mark.fault, pytest.mark.long]

MIB = 1 << 20
#: Of a table as it is loaded; and the most of a later load, in bytes and in records.
TABLE_BYTES, LOAD_BYTES, LOAD_RECORDS = 300 * MIB, 75 * MIB, 150_000
BATCH = 50
#: Buffers, and what the allocator has not given back.
UNCOUNTED_BYTES = 384 * MIB
#: The default of `log.checkpoint`, as recent writes in memory: small records take more there than in the log.
UNFLUSHED_BYTES = 64 * MIB
#: Parts of the names of threads whose work takes as long as there is data.
LONG_WORK = ("rocksdb:low", "-scrub", "-survey")


@pytest.fixture
def cluster(tmp_path):
    yield from _running(
        tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1", environment={
            "LD_PRELOAD": str(preloadable("stalled_threads", tmp_path)), "STALL_THREADS": str(tmp_path / "stalled"),
            "KVROUTER_REQUEST_DEADLINE": "30s"})


def bench(cluster, table, records, size, *flags):
    print(table, f"{records} records of {size} bytes", *flags, flush=True)
    result = run("kvbench", "--port", cluster.resp_port, "--table", table, "--records", records, "--value-bytes", size,
                 "--batch", BATCH, "--connections", 4, *flags)
    assert result.returncode == 0, result.stdout + result.stderr


def operate(cluster, engine, generator):
    """Starts work in the background, beside the loaded table."""
    table = f"beside-{generator.randrange(1 << 32)}"
    assert cluster.kvctl("table", "create", table, "--engine", engine).returncode == 0
    bench(cluster, table, 5_000, generator.choice((100, 10_000)), "--workload", "load")
    commands = [("table", "drop", table, "--yes"), ("node", "scrub", "node-1", "--no-wait")]
    for command in generator.sample(commands, generator.randint(1, len(commands))):
        print(*command, flush=True)
        result = cluster.kvctl(*command)
        assert result.returncode == 0, result.stderr


def check(node):
    def is_within_bounds():
        status = Path(f"/proc/{node['pid']}/status").read_text()
        taken = int(re.search(r"^RssAnon:\s+(\d+) kB$", status, re.MULTILINE)[1]) << 10
        counted = int(value(node, "kvnode_engine_memory_bytes") + value(node, "kvnode_retained_log_bytes"))
        unflushed = int(value(node, "kvnode_unflushed_bytes"))
        assert taken <= counted + UNCOUNTED_BYTES, f"it has {taken // MIB} MiB, and tells of {counted // MIB}"
        assert unflushed <= UNFLUSHED_BYTES, f"{unflushed // MIB} MiB wait for a checkpoint"
        return True
    wait_for(is_within_bounds, 20, "a node within its bounds")


@pytest.mark.parametrize("engine", ["btree", "lsm"])
def test_memory_is_counted_and_checkpoints_keep_up(cluster, tmp_path, engine):
    generator, node = random.Random(f"{seed_of(1)} {engine}"), cluster.daemons["node-1"]
    assert cluster.kvctl("table", "create", "loaded", "--engine", engine).returncode == 0
    size = generator.choice((500, 1_500, 5_000))
    records = TABLE_BYTES // size
    bench(cluster, "loaded", records, size, "--workload", "load")
    check(node)
    stalled = tmp_path / "stalled"
    for threads in generator.sample(LONG_WORK, len(LONG_WORK)):
        print(f"{threads} never ends", flush=True)
        stalled.write_text(threads)
        try:
            operate(cluster, engine, generator)
            for size in generator.sample((10, 100, 1_000, 10_000), 2):
                bench(cluster, "loaded", records, size, "--keys", generator.choice(("uniform", "zipf", "sequential")),
                      "--requests", min(LOAD_RECORDS, LOAD_BYTES // size) // BATCH, "--seed", generator.randrange(1 << 30))
                check(node)
        finally:
            stalled.unlink()
