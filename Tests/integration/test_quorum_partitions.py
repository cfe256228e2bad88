"""Tables without a leader on both sides of a broken network, with a router whose clock is behind."""


import pytest
from conftest import preloadable, wait_for
from test_partitions import NetworkCluster

pytestmark = [pytest.mark.fault, pytest.mark.long]

SIDES = {"router-1": ["node-1", "node-2"], "router-2": ["node-3", "node-4", "node-5"]}
TABLES = {"strict": [], "sloppy": ["SLOPPY"], "kept": ["SLOPPY", "CONFLICTS", "KEEP"]}
KEYS = range(60)


class TwoSides(NetworkCluster):
    HOSTS = NetworkCluster.HOSTS | {"node-4": 14, "node-5": 15, "router-2": 22}

    def command(self, name):
        behind = ["env", f"LD_PRELOAD={self.shifting}", f"CLOCK_SHIFT={-90 * 10**9}"]
        return (behind if name == "router-2" else []) + super().command(name)

    def answered(self, router, commands):
        """The keys of those commands that are acknowledged; `commands` by key."""
        with self.redis(30, router) as client, client.pipeline(transaction=False) as pipeline:
            for command in commands.values():
                pipeline.execute_command(*command)
            replies = pipeline.execute(raise_on_error=False)
        return {key for key, reply in zip(commands, replies, strict=True) if not isinstance(reply, Exception)}


@pytest.fixture
def cluster(tmp_path):
    cluster = TwoSides(tmp_path / "cluster")
    cluster.shifting = preloadable("shifted_clock", tmp_path)
    try:
        cluster.up()
        cluster.wait_until_risen()
        wait_for(lambda: len(cluster.json("node", "list")["nodes"]) == 5, what="all nodes")
        for rule in ("repair", "rebalance"):
            assert cluster.kvctl("config", "set", rule, "off").returncode == 0
        yield cluster
    finally:
        cluster.down()


@pytest.mark.parametrize("one_way", [False, True])
def test_what_either_side_was_told_holds_afterwards(cluster, one_way):
    first, second = (cluster.redis(30, router) for router in SIDES)
    for table, options in TABLES.items():
        first.execute_command("KV.CREATE", table, "CONSISTENCY", "QUORUM", "VRANGES", "10", *options)
    wait_for(lambda: all("substitute" in {replica["role"] for replica in group["replicas"]}
                         for group in cluster.groups() if group.get("leaderless")), what="a substitute of each group")
    for table in ("strict", "sloppy"):
        first.hset(table, mapping={f"{router} {key}": "old" for router in SIDES for key in KEYS})
    for one in ("router-1", *SIDES["router-1"]):
        for other in ("router-2", *SIDES["router-2"]):
            if not (one.startswith("router") and other.startswith("router")):
                (cluster.cut if one_way else cluster.cut_both)(one, other)

    # Even keys are deleted, odd ones written. Both sides put to the same keys of the table that keeps conflicts.
    told = {}
    for router in SIDES:
        commands = {("kept", key): ("KV.PUT", "kept", key, router) for key in KEYS}
        for table in ("strict", "sloppy"):
            commands |= {(table, key): ("HSET", table, f"{router} {key}", "new") if key % 2
                         else ("HDEL", table, f"{router} {key}") for key in KEYS}
        told[router] = cluster.answered(router, commands) | cluster.answered(router, commands)
        assert {table for table, _ in told[router]} == set(TABLES), router
    assert {table for table, _ in told["router-1"] & told["router-2"]} >= {"kept"}
    cluster.heal()

    def holds(*tables):
        for router, keys in told.items():
            for table, key in (one for one in keys if one[0] in tables):
                for client in (first, second):
                    if table == "kept":
                        values, _ = client.execute_command("KV.GET", table, key) or ([], None)
                        assert router.encode() in values, (key, router)
                    else:
                        assert client.hget(table, f"{router} {key}") == (b"new" if key % 2 else None), (table, key, router)
        return True

    # A strict table may be out of reach for a moment, but never wrong.
    wait_for(lambda: [client.hlen("strict") for client in (first, second)], 60, "connections")
    holds("strict")
    wait_for(lambda: holds("sloppy", "kept"), 60, "the writes of both sides")
