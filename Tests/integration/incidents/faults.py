"""Incidents and routine work.

A fault is a context manager: it injects on entry, yields the subjects that `doctor` must name as {kind: names}, and
removes the cause on exit.
"""

from contextlib import contextmanager
from pathlib import Path

from conftest import fill_up, wait_for
from throttling import throttled

from incidents.clients import KEYS, TABLES, traffic
from incidents.clusters import succeed


def named(cluster, kind):
    return [name for name in cluster.daemons if name.startswith(kind)]


def active_controller(cluster):
    return next(one["name"] for one in cluster.json("status")["controllers"] if one["acting"])


def data_directory(cluster, node):
    return Path(cluster.daemons[node]["data"][0])


@contextmanager
def killed(cluster, kind, names, **related):
    cluster.kill(*names)
    yield {kind: names, **related}
    for name in names:
        cluster.start(name)


def node_loss(cluster):
    return killed(cluster, "node", [cluster.group_of("orders")["leader"]])


def zone_loss(cluster):
    return killed(cluster, "node", ["node-1", "node-4"], zone=["zone-1"])


def quorum_loss(cluster):
    return killed(cluster, "node", ["node-2", "node-3"], table=TABLES)


def router_loss(cluster):
    return killed(cluster, "router", ["router-2"])


def loss_of_all_routers(cluster):
    return killed(cluster, "router", named(cluster, "router"))


def controller_loss(cluster):
    return killed(cluster, "controller", [active_controller(cluster)])


def loss_of_all_controllers(cluster):
    return killed(cluster, "controller", named(cluster, "controller"))


@contextmanager
def stalling_leader(cluster):
    leader = cluster.group_of("orders")["leader"]
    with throttled(cluster, leader):
        yield {"node": [leader]}


@contextmanager
def slow_disk(cluster):
    leader = cluster.group_of("orders")["leader"]
    cluster.stall(data_directory(cluster, leader), milliseconds=300)
    yield {"node": [leader]}
    cluster.unstall()


def mount_small_disk(cluster, request):
    succeed(cluster, "playground", "stop", "node-2")
    request.getfixturevalue("small_disk")(data_directory(cluster, "node-2"), "420m")
    cluster.start("node-2")


@contextmanager
def full_disk(cluster):
    directory = data_directory(cluster, "node-2")
    fill_up(directory)
    yield {"node": ["node-2"]}
    (directory / "ballast").unlink()


@contextmanager
def one_way_partition(cluster):
    leader = cluster.group_of("orders")["leader"]
    follower = next(name for name in named(cluster, "node") if name != leader)
    cluster.cut(leader, follower)
    yield {"node": [leader, follower]}
    cluster.heal()


@contextmanager
def clock_skew(cluster):
    cluster.clock.step(2)
    yield {"node": ["node-2"]}
    cluster.clock.step(-2)


@contextmanager
def hot_key(cluster):
    """500 reads/s by the application itself."""
    def request(client):
        pipeline = client.pipeline(transaction=False)
        for _ in range(50):
            pipeline.hget("orders", KEYS[500])
        pipeline.execute()

    with traffic(cluster, "shop", request, connections=4, every=0.4):
        yield {"table": ["orders"]}


@contextmanager
def noisy_tenant(cluster):
    """16,000 reads/s of evenly spread keys. Batched reads are so cheap that 2,000 can cost the nodes less CPU time than
    the application's few writes."""
    with traffic(cluster, "analytics", lambda client: client.hmget("users", KEYS), connections=4, every=0.25):
        yield {"client": ["analytics"], "table": ["users"]}


@contextmanager
def stalled_backup(cluster):
    cluster.store.is_down = True
    yield {"table": TABLES}
    cluster.store.is_down = False


def shorten_stuck_threshold(cluster, request):
    succeed(cluster, "config", "set", "health.stuck.after", "10s")


@contextmanager
def stuck_operation(cluster):
    """A drain whose only target is taken away, with every daemon healthy."""
    succeed(cluster, "config", "set", "replacements.max", "1")
    # Otherwise the drain could finish between the two commands.
    cluster.stall(data_directory(cluster, "node-4"))
    succeed(cluster, "node", "drain", "node-1", "--no-wait")
    succeed(cluster, "node", "weight", "node-4", "0")
    cluster.unstall()
    [operation] = [one for one in cluster.json("ops", "list", "--open")["operations"] if one["kind"] == "drain"]
    yield {"operation": [str(operation["id"])], "node": ["node-1"]}
    succeed(cluster, "node", "weight", "node-4", "10")
    wait_for(lambda: not cluster.json("ops", "list", "--open")["operations"], 60, "the end of the drain")
    succeed(cluster, "node", "spare", "node-1")


@contextmanager
def expiring_certificate(cluster):
    cluster.install_certificate("node/node-2", days=1)
    yield {"node": ["node-2"]}
    cluster.install_certificate("node/node-2", days=cluster.DAYS)


# Routine work


def split(cluster):
    succeed(cluster, "split", "orders", "--at", KEYS[500], "--wait")
    assert len({shard["group"] for shard in cluster.json("shard", "list", "orders")["shards"]}) == 2


def replace(cluster):
    succeed(cluster, "replace", "node-1", "--wait")
    assert all(replica["node"] != "node-1" for group in cluster.groups() for replica in group["replicas"])
    succeed(cluster, "node", "spare", "node-1")


def rolling_restart(cluster):
    """Follows docs/operate/upgrade.md."""
    active, nodes = active_controller(cluster), named(cluster, "node")
    for name in [*sorted(named(cluster, "controller"), key=active.__eq__), *nodes, *named(cluster, "router")]:
        if name in nodes:
            succeed(cluster, "node", "maintenance", name, "--for", "15m")
        succeed(cluster, "playground", "stop", name)
        cluster.start(name)
        if name in nodes:
            succeed(cluster, "node", "maintenance", name, "--end")
        succeed(cluster, "cluster", "wait")
