"""A replace and a split with network latency between all nodes, beside the same without.

    make bench-delay ARGS="--round-trip-ms 40"
"""

import argparse
import contextlib
from collections.abc import Iterator

from conftest import Cluster
from measure_operations import head, row
from measuring import playground
from test_node_commands import do

from movement.operations import members, operate, positive, replace_command, split_command
from movement.proxy import DelayProxy, capacity
from movement.records import Records
from movement.usage import settle


@contextlib.contextmanager
def proxied(cluster: Cluster) -> Iterator[list[DelayProxy]]:
    """Restarts each node with the address of a proxy as the one that it announces."""
    with contextlib.ExitStack() as stack:
        proxies = []
        for node in cluster.info["nodes"]:
            proxy = stack.enter_context(contextlib.closing(DelayProxy(int(node["rpc"].rpartition(":")[2]))))
            proxies.append(proxy)
            do(cluster, "playground", "stop", node["name"])
            started = cluster.kvctl("playground", "start", node["name"],
                                    env={"KVNODE_ANNOUNCE_RPC": f"127.0.0.1:{proxy.port}"})
            assert started.returncode == 0, started.stderr
        cluster.wait_until_equal()
        yield proxies


def measure(megabytes: int, milliseconds: int) -> None:
    limit = capacity(milliseconds / 1e3)
    with playground("--nodes", "7", "--groups", "1", tls=True) as cluster:
        records = Records(cluster, megabytes, value_bytes=32_000)
        records.load("lsm")
        with proxied(cluster) as proxies:
            for proxy in proxies:
                proxy.round_trip = milliseconds / 1e3
            for command, size in ((replace_command(cluster), records.size),
                                  (split_command(cluster, records.count), records.size // 2)):
                settle(cluster)
                before = sum(proxy.forwarded for proxy in proxies)
                outcome = operate(cluster, command, size)
                forwarded = sum(proxy.forwarded for proxy in proxies) - before
                assert forwarded >= 0.99 * size, f"only {forwarded} of {size} bytes went through the proxies"
                row(command[0], milliseconds, f"{size / 1e6:.0f}", f"{outcome.seconds:.2f}",
                    f"{forwarded / 1e6 / outcome.seconds:.0f}", f"{limit / 1e6:.0f}", outcome.steps)
            for proxy in proxies:
                proxy.round_trip = 0
            records.check()
        one, other = map(members, cluster.groups())
        assert not set(one) & set(other), "the groups share a node, on which the split copied locally"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=positive, default=300, help="size of the table; default: 300")
    parser.add_argument("--round-trip-ms", type=positive, default=20, help="default: 20")
    options = parser.parse_args()
    head("operation", "round trip ms", "MB", "seconds", "MB/s through the proxies", "MB/s of a plain stream", "steps, s")
    for milliseconds in (0, options.round_trip_ms):
        measure(options.megabytes, milliseconds)


if __name__ == "__main__":
    main()
