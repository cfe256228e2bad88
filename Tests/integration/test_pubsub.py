"""Publish/subscribe with real processes: two routers, changes of the hub, slow subscribers and permissions."""

import signal
import socket

import pytest
import redis
from conftest import _running, wait_for
from redis.backoff import NoBackoff
from redis.retry import Retry
from test_access_cluster import Session, add_user, do
from test_redis_protocol import read_reply
from test_router import encode


def started(directory, *flags):
    for cluster in _running(directory, *flags):
        cluster.wait_until_risen()
        yield cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    yield from started(tmp_path_factory.mktemp("pubsub"), "--routers", "2")


@pytest.fixture
def own_cluster(tmp_path):
    yield from started(tmp_path / "cluster", "--routers", "2")


@pytest.fixture
def secure_cluster(tmp_path):
    yield from started(tmp_path / "cluster", "--secure")


def port(cluster, router):
    return int(cluster.daemons[router]["resp"].rpartition(":")[2])


class Subscriber:
    """A RESP2 connection, which never reconnects."""

    def __init__(self, cluster, router, channel):
        self.socket = socket.create_connection(("127.0.0.1", port(cluster, router)), timeout=15)
        self.stream = self.socket.makefile("rb")
        self.socket.sendall(encode("SUBSCRIBE", channel))
        assert self.read() == [b"subscribe", channel.encode(), b"1"]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()
        self.socket.close()

    def read(self):
        return read_reply(self.stream)

    def rest(self):
        """Everything up to the end of the connection."""
        return self.stream.read()


def next_message(pubsub):
    return wait_for(lambda: pubsub.get_message(timeout=1), what="a message")


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_message_reaches_the_other_router(cluster, protocol):
    publisher, channel = cluster.redis(), f"news:{protocol}".encode()
    with cluster.redis(port=port(cluster, "router-2"), protocol=protocol, db=3).pubsub() as pubsub:
        pubsub.subscribe(channel)
        pubsub.psubscribe(channel + b"*")
        assert [next_message(pubsub)["type"] for _ in range(2)] == ["subscribe", "psubscribe"]
        assert publisher.pubsub_channels(channel) == [channel]
        assert publisher.pubsub_numsub(channel) == [(channel, 1)]
        assert publisher.spublish(channel, "other namespace") == 0
        assert publisher.publish(channel, b"\0\r\n") == 2
        received = [next_message(pubsub) for _ in range(2)]
        assert [(one["type"], one["data"]) for one in received] == [("message", b"\0\r\n"), ("pmessage", b"\0\r\n")]
    wait_for(lambda: publisher.publish(channel, "gone") == 0, what="the end of the subscriptions")


def test_a_pipeline_publishes_in_order_and_after_its_writes(cluster):
    reader = cluster.redis(port=port(cluster, "router-2"))
    with Subscriber(cluster, "router-2", "order") as subscriber, socket.create_connection(
            ("127.0.0.1", cluster.resp_port), timeout=15) as publisher:
        publisher.sendall(b"".join(
            encode("SET", "order", str(number)) + encode("PUBLISH", "order", str(number)) * 20 for number in range(50)))
        for number in range(50):
            assert int(subscriber.read()[2]) == number <= int(reader.get("order"))
            assert [int(subscriber.read()[2]) for _ in range(19)] == [number] * 19


def test_a_slow_subscriber_is_disconnected(cluster):
    publisher, message = cluster.redis(), b"x" * (1 << 20)
    with Subscriber(cluster, "router-2", "flood"), Subscriber(cluster, "router-2", "flood") as prompt:
        counts = []
        for _ in range(64):
            counts.append(publisher.publish("flood", message))
            assert prompt.read()[2] == message
        assert counts[:31] == [2] * 31 and counts[-1] == 1


# After a crash, subscribers stay only if the routers reach the next hub within their lease of 2 s.
@pytest.mark.parametrize("change", [pytest.param("kill", marks=pytest.mark.timing), "stop", "transfer"])
def test_subscribers_stay_when_the_hub_changes(own_cluster, change):
    cluster = own_cluster
    with Subscriber(cluster, "router-1", "a") as near, Subscriber(cluster, "router-2", "a") as far:
        cluster.wait_until_caught_up()
        assert cluster.redis().publish("a", "before") == 2
        assert near.read()[2] == far.read()[2] == b"before"
        group = cluster.group_of("_keys")
        if change == "transfer":
            successor = next(node["name"] for node in cluster.info["nodes"] if node["name"] != group["leader"])
            do(cluster, "group", "transfer-leader", str(group["id"]), successor)
        else:
            cluster.kill(group["leader"], signal_number=signal.SIGKILL if change == "kill" else signal.SIGTERM)
        assert cluster.redis().publish("a", "after") == 2
        assert near.read()[2] == far.read()[2] == b"after"


def test_a_subscriber_that_misses_a_message_is_closed(own_cluster):
    cluster = own_cluster
    retrying = redis.Redis(port=port(cluster, "router-2"), socket_timeout=15, retry=Retry(NoBackoff(), 3))
    with Subscriber(cluster, "router-2", "a") as subscriber, retrying.pubsub() as pubsub:
        pubsub.subscribe("a")
        assert next_message(pubsub)["type"] == "subscribe"
        cluster.wait_until_caught_up()
        assert cluster.redis().pubsub_numsub("a") == [(b"a", 2)]
        cluster.pause("router-2")
        try:
            cluster.kill(cluster.group_of("_keys")["leader"])
            # An election may outlast the request deadline.
            wait_for(lambda: cluster.redis().publish("a", "missed") == 0, what="the new hub")
        finally:
            cluster.resume("router-2")
        assert subscriber.rest() == b""
        # redis-py subscribes again by itself.
        assert next_message(pubsub)["type"] == "subscribe"
        assert cluster.redis().publish("a", "again") == 1
        assert next_message(pubsub)["data"] == b"again"


def test_a_shutdown_closes_subscribers(own_cluster):
    cluster = own_cluster
    with Subscriber(cluster, "router-2", "a") as idle, Subscriber(cluster, "router-2", "b"):
        for _ in range(16):
            assert cluster.redis().publish("b", b"x" * (1 << 20)) == 1
        cluster.kill("router-2", signal_number=signal.SIGTERM)
        assert idle.rest() == b""
    wait_for(lambda: cluster.redis().pubsub_channels() == [], what="the end of the subscriptions")


def test_channels_are_checked_like_keys(secure_cluster):
    add_user(secure_cluster, "app", "--allow", "app:*=read")
    add_user(secure_cluster, "owner", "--allow", "*=all")
    app, owner = Session(secure_cluster, "app"), Session(secure_cluster, "owner")
    for words in (["PUBLISH", "app:1", "v"], ["SUBSCRIBE", "app:1", "secret"], ["PUBSUB", "NUMSUB", "secret"]):
        assert "NOPERM" in str(app.say(*words))
    assert app.say("PSUBSCRIBE", "*") == [b"psubscribe", b"*", b"1"]
    owner.say("PUBLISH", "secret", "hidden")
    owner.say("PUBLISH", "app:1", "shown")
    assert read_reply(app.stream) == [b"pmessage", b"*", b"app:1", b"shown"]
