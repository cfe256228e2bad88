"""Incidents and routine work in which the controller must repair, or must not. They follow the rules of faults.py."""

import contextlib
import random
import socket
import threading
import time
from contextlib import contextmanager

from conftest import Cluster, wait_for

from incidents.clients import KEYS, traffic
from incidents.clusters import succeed


class ThrottlingProxy:
    """Forwards connections to a local port, with at most `rate` bytes per second towards it on each."""

    def __init__(self, port):
        self.rate, self._port = float("inf"), port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client):
        with client, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self._port)) as server:
            threading.Thread(target=self._forward, args=(server, client, False), daemon=True).start()
            self._forward(client, server, True)

    def _forward(self, source, target, is_throttled):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := source.recv(4096):
                target.sendall(chunk)
                if is_throttled:
                    time.sleep(len(chunk) / self.rate)
            target.shutdown(socket.SHUT_WR)


def members(cluster):
    return [{replica["node"] for replica in group["replicas"]} for group in cluster.groups()]


def enable_repair(cluster, request):
    for setting in (("repair.after", "5s"), ("repair.grace", "5m"), ("repair.pause.max", "30s")):
        succeed(cluster, "config", "set", *setting)


def route_through_proxy(cluster, request):
    """The peers of node-2 reach it through `cluster.proxy`."""
    succeed(cluster, "config", "set", "lag.after", "10s")
    cluster.proxy = ThrottlingProxy(int(cluster.daemons["node-2"]["rpc"].rpartition(":")[2]))
    request.addfinalizer(cluster.proxy.close)
    succeed(cluster, "playground", "stop", "node-2")
    started = cluster.kvctl("playground", "start", "node-2", env={"KVNODE_ANNOUNCE_RPC": cluster.proxy.address})
    assert started.returncode == 0, started.stderr
    # Without a target for repair, the finding lasts.
    succeed(cluster, "node", "weight", "node-4", "0")


@contextmanager
def slow_link(cluster):
    """20 writes/s of 10 KB, of which the link carries a quarter."""
    def is_advised():
        return any("losing ground" in one["text"] + one["advice"] for one in cluster.json("doctor")["findings"])

    # An operator's transfer also keeps the controller from spreading leaders to node-2.
    for group in cluster.groups():
        succeed(cluster, "group", "transfer-leader", group["id"], "node-3" if group["leader"] == "node-1" else "node-1", "--wait")
    cluster.proxy.rate = 50_000
    with traffic(cluster, "shop", lambda client: client.hset("orders", random.choice(KEYS), random.randbytes(10_000)),
                 connections=2, every=0.1):
        yield {"node": ["node-2"]}
        assert is_advised()
    cluster.proxy.rate = float("inf")
    succeed(cluster, "node", "weight", "node-4", "10")


def five_nodes(directory):
    return Cluster(directory, "--nodes", "5", "--spares", "1")


@contextmanager
def loss_of_two_nodes(cluster):
    """Each is in one group, so both groups keep their quorum."""
    first, second = members(cluster)
    lost = sorted(first ^ second)
    cluster.kill(*lost)

    # The nodes share no zone or host, so no single finding names both.
    def blamed():
        return sorted(subject["name"] for one in cluster.json("doctor")["findings"] if one["code"] == "RK020"
                      for subject in one["subjects"])
    wait_for(lambda: blamed() == lost, what="a finding for each node")
    yield {}
    wait_for(lambda: all(group.isdisjoint(lost) for group in members(cluster)), 90, "the repair after the pause")
    for name in lost:
        cluster.start(name)
    wait_for(lambda: cluster.kvctl("node", "spare", lost[0]).returncode == 0, what="a new spare")


@contextmanager
def frozen_node(cluster):
    """The only spare is in the zone of node-1, which it would give a majority."""
    cluster.pause("node-2")
    try:
        yield {"node": ["node-2"]}
        wait_for(lambda: any("one zone a majority" in one["text"] for one in cluster.json("doctor")["findings"]),
                 what="the grace period")
    finally:
        cluster.resume("node-2")
    succeed(cluster, "cluster", "wait")
    assert cluster.json("ops", "list")["operations"] == []


def reboot(cluster):
    """Twice as long as repair waits for a crashed node. The spare is in the same zone."""
    succeed(cluster, "playground", "stop", "node-1")
    time.sleep(20)
    cluster.start("node-1")
    succeed(cluster, "cluster", "wait")
    assert cluster.json("ops", "list")["operations"] == []
