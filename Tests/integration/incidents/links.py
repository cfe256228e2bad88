"""Faults of one node's network. They affect only its RPC port, so its heartbeats and metrics still arrive."""

import time
from contextlib import contextmanager

from test_partitions import PORT

from incidents.clients import repeating
from incidents.clusters import PartitionableCluster

TO_RPC_PORT = f"tcp dport {PORT}"


class MeasuredCluster(PartitionableCluster):
    """With a spare, and with the detection of gray failures."""

    HOSTS = PartitionableCluster.HOSTS | {"node-4": 14}
    SPARES = ("node-4",)

    def __init__(self, directory):
        super().__init__(directory, {"KVCONTROLLERD_GRAY_DETECTION": "auto"})


@contextmanager
def faulty_leader(cluster):
    """Yields the leader's name and machine. By the end of the fault, another node must lead."""
    leader = cluster.group_of("orders")["leader"]
    yield leader, cluster.machines[leader]
    assert cluster.group_of("orders")["leader"] != leader
    cluster.machines[leader].block()


@contextmanager
def lossy_leader(cluster):
    with faulty_leader(cluster) as (leader, machine):
        machine.block(f"{TO_RPC_PORT} numgen random mod 100 < 10")
        yield {"node": [leader]}


@contextmanager
def flapping_leader(cluster):
    with faulty_leader(cluster) as (leader, machine):
        def flap():
            machine.block(TO_RPC_PORT)
            time.sleep(2)
            machine.block()

        with repeating(flap, every=7):
            yield {"node": [leader]}
