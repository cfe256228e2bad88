"""A node spares its disk: one table file for a checkpoint, and the same files for its log again and again."""

import time
from pathlib import Path

import pytest
from conftest import BINARIES, _running, run, wait_for
from harness.versions import COMMITS, LATEST
from test_metrics import value
from test_newer_formats import Log
from test_storage import fill

pytestmark = pytest.mark.real_syncs

SINGLE = ("--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1")


@pytest.fixture
def single(tmp_path):
    yield from _running(tmp_path / "cluster", *SINGLE)


@pytest.fixture
def upgraded(tmp_path, released):
    yield from _running(tmp_path / "cluster", *SINGLE, released=released)


def load(cluster, records, *flags):
    result = run("kvbench", "--port", cluster.resp_port, "--workload", "load", "--records", records, "--connections", 4, *flags)
    assert result.returncode == 0, result.stdout + result.stderr


# On a busy machine the load outlasts the 30 s after which a checkpoint starts anyway.
@pytest.mark.timing
@pytest.mark.extended
def test_a_checkpoint_of_small_records_is_one_table_file(single):
    """They take more memory than log. Each further file would bring the next compaction nearer."""
    node = single.daemons["node-1"]
    load(single, 1)
    # The founding of the group ends with a checkpoint of its own, about a second later.
    time.sleep(3)
    load(single, 300_000, "--batch", 100)

    def sizes():
        """Without the files from the founding of the group."""
        found = [path.stat().st_size for path in Path(node["data"][0]).glob("lsm/*.sst")]
        return [size for size in found if size > 10_000]
    wait_for(lambda: sizes() and value(node, "kvnode_unflushed_bytes") < 30 << 20, what="a checkpoint")
    assert len(sizes()) == 1, sizes()


@pytest.mark.parametrize("released, goes_back", [*(pytest.param(version, False, id=f"{version}-today") for version in COMMITS),
                                                 pytest.param(LATEST, True, id=f"{LATEST}-released")], indirect=["released"])
@pytest.mark.extended_cases("0.1-today", "0.3-today", "0.4-today")
def test_a_start_finds_the_end_of_a_reused_segment(upgraded, released, goes_back):
    directory = Path(upgraded.daemons["node-1"]["data"][0], "log")

    def is_reused():
        load(upgraded, 250, "--value-bytes", 100_000)
        newest = Log(directory)
        return newest.content.find(b"RKBT", newest.end + (1 << 20)) > 0
    wait_for(is_reused, 60, "stale batches behind the end of the log")
    client = upgraded.redis()
    client.execute_command("KV.CREATE", "last")
    records = fill(client, "last", 500)
    upgraded.kill("node-1")
    upgraded.binaries = released / "programs" if goes_back else BINARIES
    upgraded.start("node-1")
    wait_for(lambda: client.hgetall("last") == records, what="the last records")
    assert not list(directory.glob("*.tmp"))
