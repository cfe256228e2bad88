"""Wall clocks that differ: every daemon knows its offset, and the doctor names who is wrong. Machines that
were suspended."""

import time

import pytest

from conftest import Clock, Cluster, preloadable, wait_for
from test_etcd import ETCD
from test_metrics import scrape, value

OFFSET = "kv_clock_offset_seconds"


@pytest.fixture(scope="module")
def shifting_library(tmp_path_factory):
    return preloadable("shifted_clock", tmp_path_factory.mktemp("library"))


def restart(cluster, name, **environment):
    cluster.kill(name)
    before = cluster.environment
    cluster.environment = before | environment
    try:
        cluster.start(name)
    finally:
        cluster.environment = before


def findings(cluster):
    return [finding for finding in cluster.json("doctor")["findings"]
            if finding["code"] == "RK023"]


@pytest.mark.parametrize("metadata", ["embedded", "etcd"])
@pytest.mark.extended_cases("embedded", "etcd")
def test_offsets_are_measured_and_named(tmp_path, shifting_library, metadata):
    flags = [] if metadata == "embedded" else ["--metadata", "etcd"]
    if flags and ETCD is None:
        pytest.skip("etcd is not installed (see: make deps)")
    cluster = Cluster(tmp_path / "cluster", "--controllers", "3", *flags)
    try:
        cluster.up()
        acting = next(one["name"] for one in cluster.json("status")["controllers"]
                      if one["acting"])
        for name, daemon in cluster.daemons.items():
            offset = wait_for(lambda: scrape(daemon)[OFFSET][1], what=f"an offset of {name}")[0][2]
            # One machine, one clock: only what the round trip leaves open.
            assert abs(offset) < 0.2, name
            assert name != acting or offset == 0
        assert not findings(cluster)

        standby = next(name for name in cluster.daemons
                       if name.startswith("controller") and name != acting)
        wrong = {"node-2": 2.0, "router-1": -5.0, standby: 60.0}
        for name, shift in wrong.items():
            restart(cluster, name, LD_PRELOAD=str(shifting_library),
                    CLOCK_SHIFT=str(int(shift * 1e9)))
        for name, shift in wrong.items():
            daemon = cluster.daemons[name]
            wait_for(lambda: abs((value(daemon, OFFSET) or 0) - shift) < 0.2,
                     what=f"an offset of {shift} s of {name}")
        found = wait_for(lambda: len(findings(cluster)) == 3 and findings(cluster),
                         what="three findings")
        texts = sorted(finding["text"] for finding in found)
        for text, (name, word) in zip(texts, sorted(
                [("node-2", "ahead of"), ("router-1", "behind"), (standby, "ahead of")],
                key=lambda pair: f"the clock of {pair[0]}")):
            assert text.startswith(f"the clock of {name} is ") and word in text, texts
            assert acting in text
        # Most agree with the controller, so it is not the one to look at.
        assert all(finding["advice"].startswith("correct the clock") for finding in found), found
        # Nothing depends on it but times that people read: the cluster serves.
        cluster.redis().execute_command("KV.CREATE", "clocks")
        assert cluster.redis().hset("clocks", "a", "b") == 1

        for name in wrong:
            restart(cluster, name)
        wait_for(lambda: not findings(cluster), what="no finding")
    finally:
        cluster.down("--wipe", "--yes")


def test_no_record_is_dated_by_a_clock_that_is_ahead(tmp_path, shifting_library):
    def shifted(hours):
        return {"LD_PRELOAD": str(shifting_library), "CLOCK_SHIFT": str(hours * 3_600 * 10**9)}

    def hours_ahead():
        version = client.execute_command("KV.PUT", "t", "k", "v")
        return (int(version[:16], 16) / 1e9 - time.time()) / 3_600

    # All clocks are ahead, so nobody there can tell.
    cluster = Cluster(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1",
                      "--groups", "1", environment=shifted(2))
    try:
        cluster.up()
        client = cluster.redis()
        client.execute_command("KV.CREATE", "t")
        client.hset("t", "k", "v")
        assert hours_ahead() == pytest.approx(2, abs=0.1)
        cluster.environment = {}
        for name in ("controller-1", "node-1"):
            restart(cluster, name)
        wait_for(lambda: "RK027" in [finding["code"] for finding in cluster.json("doctor")["findings"]],
                 what="a finding that records are dated ahead")
        # The node's alone: versions go on from where they were.
        restart(cluster, "node-1", **shifted(5))
        wait_for(lambda: (value(cluster.daemons["node-1"], OFFSET) or 0) > 4 * 3_600,
                 what="an offset of 5 hours")
        assert wait_for(hours_ahead, what="a write") == pytest.approx(2, abs=0.1)
    finally:
        cluster.down("--wipe", "--yes")


def test_a_clock_that_jumps_ahead_ends_no_record(tmp_path):
    clock = Clock(tmp_path / "clock", preloadable("stepped_clock", tmp_path))
    cluster = Cluster(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1")
    try:
        cluster.up()
        cluster.wait_until_risen()
        client = cluster.redis()
        restart(cluster, "node-1", **clock.environment)
        wait_for(lambda: value(cluster.daemons["node-1"], OFFSET) is not None, what="an offset")
        wait_for(lambda: client.set("lock", "mine", ex=3_600), what="a write")
        client.execute_command("KV.CREATE", "t")
        client.hset("t", "k", "v")
        for step in (86_400, -86_400):
            clock.step(step)
            # Before the next ping, and behind it.
            for _ in range(15):
                version = client.execute_command("KV.PUT", "t", "k", "v")
                assert int(version[:16], 16) / 1e9 == pytest.approx(time.time(), abs=60)
                assert client.get("lock") == b"mine"
                time.sleep(0.1)
    finally:
        cluster.down("--wipe", "--yes")


@pytest.mark.extended
def test_wall_clocks_that_stand_still_stop_only_deadlines(tmp_path):
    clock = Clock(tmp_path / "clock", preloadable("stepped_clock", tmp_path))
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--groups", "1", environment=clock.environment)
    versions = []

    def write():
        for _ in range(100):
            versions.append(wait_for(lambda: client.execute_command("KV.PUT", "t", "k", len(versions)), what="a write"))
            assert int(wait_for(lambda: client.hget("t", "k"), what="a read")) == len(versions) - 1
        assert versions == sorted(set(versions))
        return int(versions[-1][:16], 16) / 1e9

    try:
        cluster.up()
        cluster.wait_until_risen()
        client = cluster.redis()
        client.execute_command("KV.CREATE", "t")
        client.hset("t", "k", "v")
        client.set("lasting", "v", ex=3_600)
        write()
        stopped = int(time.time())
        clock.stop_at(stopped)
        client.set("early", "v", ex=2)
        dated = write()

        leader = cluster.group_of("t")["leader"]
        cluster.keep_away(leader)
        write()
        cluster.start(leader)
        cluster.wait_until_caught_up()
        # It has started at the very time at which it led before.
        wait_for(lambda: cluster.kvctl("transfer", cluster.group_of("t")["id"], leader, "--wait").returncode == 0,
                 what="the former leader")
        wait_for(lambda: time.time() > dated + 5, what="a time behind both deadlines")
        assert write() == pytest.approx(dated, abs=1)
        client.set("late", "v", ex=2)
        assert client.pexpiretime("late") / 1_000 == pytest.approx(dated + 2, abs=1.5)
        assert client.mget("early", "late", "lasting") == [b"v"] * 3

        clock.stop_at(0)
        wait_for(lambda: client.mget("early", "late", "lasting") == [None, None, b"v"], what="the end of two records")
        wait_for(lambda: write() > dated + 5, what="versions of the present")
    finally:
        clock.stop_at(0)
        cluster.down("--wipe", "--yes")


def test_the_time_of_a_suspended_machine_counts(tmp_path):
    """A leader does not go by a lease from before: by the clock, nobody has answered it for long."""
    suspended = tmp_path / "suspended"
    suspended.touch()
    cluster = Cluster(tmp_path / "cluster", environment={
        "LD_PRELOAD": str(preloadable("suspended_clock", tmp_path)), "SUSPENDED": str(suspended)})

    def has_noticed():
        # Again and again: an answer may come right behind the leap, before the leader looks at its clock.
        with suspended.open("ab") as file:
            file.write(bytes(10))
        return any(value(node, "kvnode_leader_changes_total", reason="quorum_lost")
                   for node in cluster.info["nodes"])

    try:
        cluster.up()
        cluster.redis().execute_command("KV.CREATE", "t")
        assert cluster.redis().hset("t", "k", "v") == 1
        wait_for(has_noticed, what="a leader that steps down")
        assert wait_for(lambda: cluster.redis().hget("t", "k"), what="an answer") == b"v"
    finally:
        cluster.down("--wipe", "--yes")


def test_nodes_measure_round_trips(cluster):
    for node in cluster.info["nodes"]:
        count = wait_for(
            lambda: sum(number for sample, _, number in scrape(node)["kvnode_peer_rtt_seconds"][1]
                        if sample.endswith("_count")), what="answers to pings")
        total = sum(number for sample, _, number in scrape(node)["kvnode_peer_rtt_seconds"][1]
                    if sample.endswith("_sum"))
        assert 0 < total / count < 10
