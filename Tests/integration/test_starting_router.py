"""A router that has started, but has no cluster map yet."""

import socket

import pytest
from conftest import _running, wait_for

pytestmark = pytest.mark.fault


@pytest.fixture
def cluster(tmp_path):
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0")


def test_a_transaction_is_queued_before_the_format_version_is_known(cluster):
    cluster.wait_until_risen()
    cluster.redis(db=1).set("a", "value")
    cluster.kill("controller-1")
    cluster.kill("router-1")
    cluster.kvctl("playground", "start", "router-1", "--timeout", "1s")

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", cluster.resp_port)) == 0

    wait_for(listens, what="the router")
    with socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=30) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"SELECT 1\r\nMULTI\r\nRENAME a b\r\nCOPY b c\r\n")
        assert [replies.readline() for _ in range(4)] == [b"+OK\r\n"] * 2 + [b"+QUEUED\r\n"] * 2
        cluster.start("controller-1")
        wait_for(lambda: cluster.redis(db=1).get("a"), what="the map")
        connection.sendall(b"EXEC\r\n")
        assert [replies.readline() for _ in range(3)] == [b"*2\r\n", b"+OK\r\n", b":1\r\n"]
    assert cluster.redis(db=1).mget("a", "b", "c") == [None, b"value", b"value"]
