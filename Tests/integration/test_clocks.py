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
        assert all(finding["advice"].startswith("correct the clock") for finding in found), found
        # Nothing depends on it but times that people read: the cluster serves.
        cluster.redis().execute_command("KV.CREATE", "clocks")
        assert cluster.redis().hset("clocks", "a", "b") == 1

        for name in wrong:
            restart(cluster, name)
        wait_for(lambda: not findings(cluster), what="no finding")
    finally:
        cluster.down("--wipe", "--yes")


def test_sequencers_that_are_ahead_change_no_ttl(tmp_path, shifting_library):
    # All clocks are ahead, so nobody there can tell.
    cluster = Cluster(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1",
                      environment={"LD_PRELOAD": str(shifting_library), "CLOCK_SHIFT": str(7_200 * 10**9)})
    try:
        cluster.up()
        client = cluster.redis()
        client.execute_command("KV.CREATE", "t")
        client.hset("t", "k", "v")
        client.set("k", "v")
        cluster.environment = {}
        for name in ("controller-1", "node-1"):
            restart(cluster, name)
        wait_for(lambda: "RK027" in [finding["code"] for finding in cluster.json("doctor")["findings"]],
                 what="a finding that records are dated ahead")
        version = wait_for(lambda: client.execute_command("KV.PUT", "t", "k", "v"), what="a write")
        assert int(version[:16], 16) / 1e9 == pytest.approx(time.time() + 7_200, abs=360)
        wait_for(lambda: client.set("lock", "mine", ex=60) and client.expiretime("lock") < time.time() + 120,
                 what="a TTL that counts from the present")
    finally:
        cluster.down("--wipe", "--yes")


def test_a_wrong_clock_of_the_controller_and_the_leader_ends_no_record(tmp_path):
    clock = Clock(tmp_path / "clock", preloadable("stepped_clock", tmp_path))
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--groups", "1")
    wrong = ("controller-1", "node-1")
    keys = [f"token:{number}" for number in range(100)]
    try:
        cluster.up()
        cluster.wait_until_risen()
        client = cluster.redis()
        for name in wrong:
            restart(cluster, name, **clock.environment)
            wait_for(lambda: value(cluster.daemons[name], OFFSET) is not None, what=f"an offset of {name}")
        for key in keys:
            wait_for(lambda: client.set(key, "x", ex=7 * 86_400), what="a write")
        group = wait_for(lambda: cluster.group_of("_keys"), what="the group")["id"]
        wait_for(lambda: cluster.group_of("_keys")["leader"] == "node-1"
                 or cluster.kvctl("group", "transfer-leader", group, "node-1", "--wait").returncode == 0, what="node-1 as the leader")
        for step in (30 * 86_400, -60 * 86_400):
            clock.step(step)
            for _ in range(30):
                client.set("lock", "mine", ex=60)
                assert client.expiretime("lock") == pytest.approx(time.time() + 60, abs=20)
                assert client.exists(*keys) == len(keys)
                time.sleep(0.1)
            wait_for(lambda: sorted(finding["text"].split()[3] for finding in findings(cluster)) == list(wrong),
                     what="findings about the wrong clocks")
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
def test_wall_clocks_that_stand_still_stop_nothing(tmp_path):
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
        write()

        leader = cluster.group_of("t")["leader"]
        cluster.keep_away(leader)
        write()
        cluster.start(leader)
        cluster.wait_until_caught_up()
        # It has started at the very time at which it led before.
        wait_for(lambda: cluster.kvctl("group", "transfer-leader", cluster.group_of("t")["id"], leader, "--wait").returncode == 0,
                 what="the former leader")
        wait_for(lambda: client.mget("early", "lasting") == [None, b"v"], what="the end of a record")
        wait_for(lambda: write() > stopped + 5, what="versions of the present")

        clock.stop_at(0)
        wait_for(lambda: abs(write() - time.time()) < 2, what="versions of the true time")
        assert client.get("lasting") == b"v"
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
