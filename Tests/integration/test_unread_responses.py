"""A connection that sends requests to a node and does not read the responses."""

import re
from pathlib import Path

from conftest import _running, wait_for
from fake_cluster import REQUESTS, frame
from test_lanes import RECORDS, Direct, key
from test_metrics import value


def peak_mebibytes(pid):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


def test_unread_responses_take_bounded_memory_and_all_arrive(tmp_path):
    for cluster in _running(tmp_path / "cluster", "--open", "--nodes", "1", "--spares", "0", "--replicas", "1"):
        cluster.wait_until_risen()
        record, requests = b"v" * 4_000, 80_000
        cluster.redis().execute_command("KV.CREATE", "plain")
        cluster.redis().hset("plain", mapping={key(one): record for one in range(RECORDS)})
        with Direct(cluster) as direct:
            before = peak_mebibytes(direct.node["pid"])
            direct.socket.sendall(frame(REQUESTS, direct.gets(range(requests))))
            counts = [0]

            def has_stopped(direct=direct, counts=counts):
                counts.append(value(direct.node, "kvnode_gets_total"))
                return counts[-1] > 0 and counts[-8:] == [counts[-1]] * 8
            wait_for(has_stopped, what="the node's wait for the reader")
            assert cluster.redis().hget("plain", key(0)) == record
            assert peak_mebibytes(direct.node["pid"]) - before < 100
            assert sorted(direct.answers(requests)) == [(one, 0, record) for one in range(requests)]
