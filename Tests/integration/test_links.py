"""Measurements of the links between nodes. test_incident_matrix.py has lossy and flapping ones."""

import urllib.request

from conftest import wait_for


def test_every_link_is_measured_and_shown(cluster):
    names = [node["name"] for node in cluster.info["nodes"]]

    def measured():
        return {(link["from"], link["to"]) for link in cluster.json("node", "links")["links"]
                if link["state"] == "up" and link["roundTripMicros"] > 0}
    cluster.wait_until_risen()
    wait_for(lambda: measured() == {(one, other) for one in names for other in names if one != other}, what="all links")

    header, *rows = cluster.kvctl("node", "links").stdout.splitlines()
    assert sorted(header.split()[3:]) == sorted(row.split()[0] for row in rows) == sorted(names)
    assert len(cluster.kvctl("node", "links", names[0]).stdout.splitlines()) == 1 + 2 * (len(names) - 1)
    assert cluster.kvctl("node", "links", "nobody").returncode == 7

    def segments_sent():
        with urllib.request.urlopen(f"http://{cluster.daemons[names[0]]['admin']}/metrics", timeout=10) as page:
            lines = page.read().decode().splitlines()
        return [float(line.split()[1]) for line in lines if line.startswith("kvnode_peer_segments_sent_total{")]
    wait_for(lambda: min(segments_sent()) > 0, what="the kernel's counters")
