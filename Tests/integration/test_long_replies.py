"""Replies that are written in parts, so that the other clients of a router wait for one part only."""

import re
import time
import urllib.request

from conftest import wait_for


def turns(cluster):
    """In which the router has sent something."""
    page = f"http://{cluster.daemons['router-1']['admin']}/metrics"
    with urllib.request.urlopen(page, timeout=10) as answer:
        return float(re.search(r"^kvrouter_turns_total (\S+)$", answer.read().decode(), re.MULTILINE)[1])


def test_each_part_has_a_turn_of_its_own(cluster):
    cluster.wait_until_risen()
    expected = {b"key%04d" % number: bytes([97 + number % 26]) * 2_000 for number in range(4_000)}
    keys = sorted(expected)
    with cluster.redis(timeout=60) as client:
        client.execute_command("KV.CREATE", "long")
        for start in range(0, len(keys), 500):
            client.hset("long", mapping={key: expected[key] for key in keys[start:start + 500]})
        # What the page tells is half a second old at most.
        time.sleep(0.6)
        before = turns(cluster)
        assert client.hgetall("long") == expected
        # 8 MB are 8 pages of a list, and 16 parts of a reply.
        wait_for(lambda: turns(cluster) - before >= 16, seconds=5, what="a turn for each part")
        client.delete("long")
