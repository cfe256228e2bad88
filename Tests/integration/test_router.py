"""kvrouter alone, against a scripted controller and nodes (fake_cluster.py): what it does when
nodes refuse, hang, die, or hold another map."""

import itertools
import json
import os
import re
import select
import shutil
import socket
import struct
import subprocess
import time
from pathlib import Path

import pytest
import redis
from conftest import BINARIES, free_port, wait_for
from redis.backoff import NoBackoff
from redis.retry import Retry

import fake_cluster
from fake_cluster import FakeCluster, leader_hint, response

DEADLINE_MILLIS = 1500


class Router:
    def __init__(self, fake, log, *flags, port=None, controller_port=None, open_files=None):
        """`fake` None: the controller at `controller_port` comes later."""
        limit = ["prlimit", f"--nofile={open_files}:{open_files}"] if open_files else []
        self.port = port or free_port()
        self.admin = free_port()
        self.log = log
        self.process = subprocess.Popen(
            [*limit, BINARIES / "kvrouter", f"--controllers=127.0.0.1:{controller_port or fake.port}",
             f"--listen-resp=127.0.0.1:{self.port}", f"--listen-admin=127.0.0.1:{self.admin}",
             f"--request-deadline={DEADLINE_MILLIS}ms", *flags],
            stderr=log.open("w"), stdout=subprocess.DEVNULL)
        if fake:
            wait_for(self.is_ready, what="a ready router")
        else:
            wait_for(self.accepts, what="a router that accepts")

    def is_ready(self):
        status, _ = self.get("/readyz")
        return status == 200

    def accepts(self):
        try:
            self.raw().close()
        except OSError:
            return False
        return True

    def get(self, path):
        import http.client
        connection = http.client.HTTPConnection("127.0.0.1", self.admin, timeout=5)
        try:
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        except OSError:
            return 0, ""
        finally:
            connection.close()

    def redis(self, **options):
        return redis.Redis(
            port=self.port, socket_timeout=10, retry=Retry(NoBackoff(), 0), **options)

    def raw(self):
        return socket.create_connection(("127.0.0.1", self.port), timeout=10)

    def metric(self, pattern):
        def read():
            _, text = self.get("/metrics")
            found = re.search(rf"^{pattern} (\S+)$", text, re.M)
            return float(found[1]) if found else None
        return read()

    def stop(self):
        self.process.terminate()
        try:
            return self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise


@pytest.fixture
def fake():
    cluster = FakeCluster()
    yield cluster
    cluster.close()


@pytest.fixture
def router(fake, tmp_path):
    running = Router(fake, tmp_path / "router.log")
    yield running
    assert running.stop() == 0, (tmp_path / "router.log").read_text()


def error_of(call):
    with pytest.raises(redis.ResponseError) as caught:
        call()
    return str(caught.value)


def encode(*arguments):
    out = b"*%d\r\n" % len(arguments)
    for argument in arguments:
        data = argument if isinstance(argument, bytes) else str(argument).encode()
        out += b"$%d\r\n%s\r\n" % (len(data), data)
    return out


def read_until(connection, ending):
    data = b""
    while not data.endswith(ending):
        piece = connection.recv(1 << 16)
        assert piece, data
        data += piece
    return data


def test_the_first_writes_create_the_table_of_names_once(fake, router):
    connections = [router.raw() for _ in range(20)]
    for number, connection in enumerate(connections):
        connection.sendall(encode("HSET", "made", f"key{number}", "v"))
    assert {read_until(connection, b"\r\n") for connection in connections} == {b":1\r\n"}
    assert fake.table_requests == 1 and list(fake.tables) == [fake_cluster.NAMES]
    assert router.redis().hlen("made") == 20


def test_reads_of_an_unknown_table_are_empty_and_create_nothing(fake, router):
    client = router.redis()
    assert client.hget("nothing", "k") is None
    assert client.hgetall("nothing") == {}
    assert client.hmget("nothing", "a", "b") == [None, None]
    assert client.hlen("nothing") == client.hdel("nothing", "a") == client.exists("nothing") == 0
    assert fake.table_requests == 0


def test_a_table_that_the_map_lacks_is_asked_for_before_it_is_called_missing(fake, router):
    fake.add_table("t")
    fake.revision += 1
    number = fake.tables["t"][2][0][0]
    fake.records[number] = {b"k": (b"v", bytes(16))}
    assert router.redis().hget("t", "k") == b"v"


def test_a_confirmation_of_a_map_that_broke_off_does_not_count(fake, router):
    """An update does not fit, and the answer of before comes ahead of the map that the router asks for."""
    [shard] = fake.add_table("late")
    fake.records[shard[0]] = {b"key": (b"value", bytes(16))}
    asked = []

    def confirm(writer, reader):
        number, kind = reader.take("IB")
        assert kind == 3
        asked.append(number)
        if len(asked) == 1:
            fits_nothing = struct.pack("<BQQIB", 0, 998, 999, 0, 1) + fake_cluster.sequence([])
            writer.write(fake_cluster.frame(fake_cluster.MAP_UPDATE, fits_nothing))
        writer.write(fake_cluster.frame(
            fake_cluster.TABLE_RESPONSE, struct.pack("<I", number) + b"\0"))
    fake._table = confirm
    fake.revision += 1
    assert router.redis().hget("late", "key") == b"value"
    assert len(asked) == 2


def test_tables_are_asked_for_where_the_highest_term_is(fake, tmp_path):
    """Metadata was restored, and a controller of before acts too, and says so last."""
    old = FakeCluster()
    fake.revision, old.revision = 9 << 32, 8 << 32
    router = Router(fake, tmp_path / "router.log", controller_port=f"{fake.port},127.0.0.1:{old.port}")
    wait_for(lambda: fake.watchers and old.watchers, what="a router that follows both")

    async def act():
        for writer in old.watchers:
            writer.write(old.standing())

    client = router.redis()
    for number, speak in enumerate((old.publish, lambda: old.call(act()))):
        speak()
        assert client.execute_command("KV.CREATE", f"t{number}")
        speak()
        assert client.delete(f"t{number}") == 1 and not client.exists(f"t{number}")
    assert (fake.table_requests, old.table_requests) == (4, 0)
    assert router.stop() == 0
    old.close()


def test_commands_wait_for_the_first_map(tmp_path):
    port = free_port()
    router = Router(
        None, tmp_path / "router.log", "--request-deadline=20s", controller_port=port)
    assert router.redis().ping()
    assert router.get("/readyz")[0] == 503
    connection = router.raw()
    connection.sendall(encode("HGET", "t", "k") + encode("EXISTS", "t"))
    fake = FakeCluster(port=port, tables=["t"])
    assert read_until(connection, b":1\r\n") == b"$-1\r\n:1\r\n"
    assert router.stop() == 0
    fake.close()


def test_without_a_controller_commands_are_refused_at_the_deadline(tmp_path):
    router = Router(None, tmp_path / "router.log", controller_port=free_port())
    client = router.redis()
    assert error_of(lambda: client.hget("t", "k")).startswith("UNAVAILABLE ")
    assert error_of(lambda: client.hset("t", "k", "v")).startswith("UNAVAILABLE ")
    # That it does not know the level yet makes no command of a transaction wrong.
    message = error_of(lambda: client.pipeline().set("a", "1").hgetall("h").execute())
    assert message.startswith("UNAVAILABLE ") and "upgrade" not in message
    assert client.ping()
    assert router.stop() == 0


def test_not_leader_is_followed_to_the_leader_that_is_named(fake, router):
    fake.add_table("t")
    fake.publish()
    fake.nodes[0].behave = lambda operation: response(
        operation.token, fake_cluster.NOT_LEADER, payload=leader_hint(5, 2))
    assert router.redis().hset("t", "k", "v") == 1
    assert len(fake.nodes[0].seen) == 1 and len(fake.nodes[1].seen) == 1


def test_unavailable_is_tried_again(fake, router):
    fake.add_table("t")
    fake.publish()
    left = [3]

    def refuse(operation):
        left[0] -= 1
        return response(operation.token, fake_cluster.UNAVAILABLE) if left[0] >= 0 else None

    fake.nodes[0].behave = refuse
    assert router.redis().hset("t", "k", "v") == 1
    assert len(fake.nodes[0].seen) == 4


def test_a_stale_epoch_makes_the_router_ask_for_the_map(fake, router):
    shards = fake.add_table("t")
    fake.publish()
    client = router.redis()
    client.hset("t", "k", "v")
    number, start, end, group, epoch = shards[0]
    # Nobody is told: the router learns it from the node.
    fake.tables["t"][2][0] = (number, start, end, group, epoch + 1)
    fake.revision += 1
    assert client.hget("t", "k") == b"v"


def test_a_list_goes_on_after_the_shards_changed(fake, router):
    shards = fake.add_table("t", splits=["m"])
    fake.publish()
    client = router.redis()
    expected = {}
    for letter in "abcmnopq":
        client.hset("t", letter, letter)
        expected[letter.encode()] = letter.encode()
    number, start, end, group, epoch = shards[1]
    fake.tables["t"][2][1] = (number, start, end, group, epoch + 1)
    fake.revision += 1
    assert client.hgetall("t") == expected
    assert client.hlen("t") == 8


def test_a_write_whose_connection_dies_is_unknown_and_not_repeated(fake, router):
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    fake.nodes[0].behave = lambda operation: "do and drop"
    message = error_of(lambda: client.hset("t", "k", "v"))
    assert message.startswith("UNKNOWN ")
    fake.nodes[0].behave = lambda operation: None
    assert client.hget("t", "k") == b"v"
    assert sum(operation.is_write for operation in fake.nodes[0].seen) == 1
    wait_for(lambda: 1 in fake.unreachable, what="the report to the controller")


def test_a_controller_that_does_not_ask_for_the_load_of_clients_is_not_told(fake, router):
    """It would end the connection for a frame that it does not know."""
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    client.hset("t", "k", "v")
    wait_for(lambda: json.loads(router.get("/debug/who")[1])["clients"], what="the end of a round")
    assert client.hget("missing", "k") is None, "the controller has read what came before"
    assert fake_cluster.TABLE_REQUEST in fake.kinds and fake_cluster.CLIENT_HEAT not in fake.kinds


def test_a_read_whose_connection_dies_is_repeated(fake, router):
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    client.hset("t", "k", "v")
    left = [1]

    def drop(operation):
        left[0] -= 1
        return "drop" if left[0] >= 0 else None

    fake.nodes[0].behave = drop
    assert client.hget("t", "k") == b"v"


def test_a_write_that_is_not_answered_is_unknown_at_the_deadline(fake, router):
    fake.add_table("t")
    fake.publish()
    fake.nodes[0].behave = lambda operation: "hang"
    start = time.monotonic()
    message = error_of(lambda: router.redis().hset("t", "k", "v"))
    assert message.startswith("UNKNOWN ") and time.monotonic() - start >= DEADLINE_MILLIS / 1000


def test_without_a_leader_a_write_is_refused_at_the_deadline_as_not_applied(fake, router):
    fake.add_table("t")
    fake.set_leader(1, 0)
    message = error_of(lambda: router.redis().hset("t", "k", "v"))
    assert message.startswith("UNAVAILABLE ")
    assert not any(node.seen for node in fake.nodes)
    assert router.get("/readyz")[0] == 503


def test_a_held_write_goes_when_a_leader_appears(fake, router):
    fake.add_table("t")
    fake.set_leader(1, 0)
    connection = router.raw()
    connection.sendall(encode("HSET", "t", "k", "v"))
    wait_for(
        lambda: router.metric('kvrouter_retries_total{reason="no_leader"}'.replace("{", r"\{")),
        what="a held write")
    fake.set_leader(1, 3)
    assert read_until(connection, b"\r\n") == b":1\r\n"
    assert len(fake.nodes[2].seen) == 1


def test_reads_move_on_when_a_hung_node_loses_its_leadership(fake, router):
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    client.hset("t", "k", "v")
    fake.nodes[0].behave = lambda operation: "hang"
    connection = router.raw()
    seen = len(fake.nodes[0].seen)
    connection.sendall(encode("HGET", "t", "k"))
    wait_for(lambda: len(fake.nodes[0].seen) > seen, what="the read at the hung node")
    fake.set_leader(1, 2)
    assert read_until(connection, b"v\r\n") == b"$1\r\nv\r\n"


def test_late_answers_meet_no_other_request(fake, router):
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    client.hset("t", "k", "v")
    held = []
    fake.nodes[0].behave = lambda operation: held.append(operation) or "hang"
    message = error_of(lambda: client.hget("t", "k"))
    assert message.startswith("UNAVAILABLE ")
    fake.nodes[0].behave = lambda operation: (
        fake.apply(held[0]) + fake.apply(operation) if held else None)
    assert client.hget("t", "missing") is None


def test_pipelined_replies_keep_their_order_over_groups(fake, router):
    fake.add_table("t", splits=[f"{digit}" for digit in range(1, 10)])
    fake.publish()
    connection = router.raw()
    count = 3000
    sent = b"".join(
        encode("HSET", "t", f"{number % 10}-{number}", f"v{number}") for number in range(count))
    sent += b"".join(
        encode("HGET", "t", f"{number % 10}-{number}") + encode("PING", f"p{number}")
        for number in range(count))
    expected = b":1\r\n" * count
    for number in range(count):
        value, ping = f"v{number}", f"p{number}"
        expected += f"${len(value)}\r\n{value}\r\n${len(ping)}\r\n{ping}\r\n".encode()

    import threading
    writer = threading.Thread(target=connection.sendall, args=(sent,))
    writer.start()
    received = b""
    while len(received) < len(expected):
        piece = connection.recv(1 << 20)
        assert piece
        received += piece
    writer.join()
    assert received == expected


def test_commands_of_one_key_keep_their_order_through_a_change_of_leader(fake, router):
    fake.add_table("t")
    fake.publish()
    count = 200
    refusals = [40]

    def refuse(operation):
        refusals[0] -= 1
        if refusals[0] >= 0:
            return response(operation.token, fake_cluster.NOT_LEADER, payload=leader_hint(9, 3))
        return None

    fake.nodes[0].behave = refuse
    connection = router.raw()
    connection.sendall(
        b"".join(encode("HSET", "t", "k", f"v{number}") for number in range(count))
        + encode("HGET", "t", "k"))
    replies = b""
    while replies.count(b"\r\n") < count + 2:
        replies += connection.recv(1 << 16)
    lines = replies.split(b"\r\n")
    # Whatever was refused for good was overtaken; what was applied was applied in order.
    assert lines[count + 1] == f"v{count - 1}".encode()
    assert all(line in (b":0", b":1") or line.startswith(b"-UNAVAILABLE") for line in lines[:count])
    applied = [operation.value for node in fake.nodes for operation in node.seen
               if operation.is_write]
    assert applied[-1] == f"v{count - 1}".encode()


def test_operations_of_one_turn_share_frames(fake, router):
    fake.add_table("t")
    fake.publish()
    connection = router.raw()
    connection.sendall(b"".join(encode("HSET", "t", f"k{n}", "v") for n in range(500)))
    replies = b""
    while replies.count(b"\r\n") < 500:
        replies += connection.recv(1 << 16)
    assert fake.nodes[0].frames <= 50


def test_a_node_that_comes_back_at_its_address_is_used_again(fake, router):
    fake.add_table("t")
    fake.publish()
    client = router.redis()
    assert client.hset("t", "k", "v") == 1
    port = fake.nodes[0].port
    fake.call(fake.nodes[0].stop())
    wait_for(lambda: not router.is_ready(), what="the router to notice")
    assert error_of(lambda: client.hset("t", "k", "w")).startswith("UNAVAILABLE ")
    fake.call(fake.nodes[0].start(port))
    assert wait_for(lambda: client.hset("t", "k", "w") == 0)


def test_clients_over_the_limit_are_refused(fake, tmp_path):
    router = Router(fake, tmp_path / "router.log", "--clients-max=2")
    first, second, third = router.raw(), router.raw(), router.raw()
    for connection in (first, second):
        connection.sendall(encode("PING"))
        assert connection.recv(100) == b"+PONG\r\n"
    assert third.recv(100).startswith(b"-ERR max number of clients")
    assert third.recv(100) == b""
    first.close()
    assert wait_for(lambda: router.redis().ping())
    assert router.stop() == 0


def test_descriptors_are_kept_for_nodes_and_the_admin_server(fake, tmp_path):
    fake.add_table("t")
    router = Router(fake, tmp_path / "router.log", open_files=80)
    connections = [router.raw() for _ in range(100)]
    served = []
    for connection in connections:
        connection.sendall(encode("PING"))
        try:
            if connection.recv(100) == b"+PONG\r\n":
                served.append(connection)
        except ConnectionResetError:
            pass
    assert 10 <= len(served) <= 40
    wait_for(lambda: router.metric("kvrouter_clients_refused_total") == 100 - len(served))
    assert "the open file limit is reached" in (tmp_path / "router.log").read_text()
    port = fake.nodes[0].port
    fake.call(fake.nodes[0].stop())
    wait_for(lambda: not router.is_ready(), what="the router to notice")
    fake.call(fake.nodes[0].start(port))
    wait_for(router.is_ready, what="a new connection to the node")
    served[0].sendall(encode("HSET", "t", "k", "v"))
    assert read_until(served[0], b"\r\n") == b":1\r\n"
    assert router.stop() == 0


@pytest.mark.parametrize("flags", [[], ["--auth-password=secret"]], ids=["open", "password"])
@pytest.mark.timing
def test_a_router_that_reaches_no_node_says_so_within_two_seconds(fake, tmp_path, flags):
    router = Router(fake, tmp_path / "router.log", "--stop-delay=0", *flags)
    connection = router.raw()

    def ready():
        connection.sendall(b"KV.READY\r\n")
        return read_until(connection, b"\r\n")

    assert ready() == b"+READY\r\n"
    # One that hangs is the cluster's trouble, not this router's.
    fake.nodes[0].is_silent = True
    time.sleep(2)
    assert ready() == b"+READY\r\n" and not router.is_ready()
    fake.nodes[1].is_silent = True
    start = time.monotonic()
    wait_for(lambda: ready().startswith(b"-UNAVAILABLE 2 of 2 nodes"), 2, "the refusal")
    assert time.monotonic() - start < 2 and not router.is_ready()
    for node in fake.nodes:
        node.is_silent = False
    wait_for(lambda: ready() == b"+READY\r\n" and router.is_ready(), 2, "a useful router")
    assert router.stop() == 0


def test_the_death_of_a_node_that_leads_everything_makes_no_router_useless(fake, router):
    fake.set_leader(2, 1)
    connection = router.raw()

    def ready():
        connection.sendall(b"KV.READY\r\n")
        return read_until(connection, b"\r\n")

    fake.call(fake.nodes[0].stop())
    wait_for(lambda: not router.is_ready(), what="the router to notice")
    assert ready() == b"+READY\r\n"
    for group in (1, 2):
        fake.set_leader(group, 2)
    time.sleep(1.5)
    assert ready() == b"+READY\r\n" and router.is_ready()


@pytest.mark.skipif(shutil.which("ss") is None, reason="ss is missing")
def test_the_queue_of_new_connections_is_as_long_as_that_of_the_socket_unit(router):
    shown = subprocess.run(["ss", "-Hltn", f"sport = :{router.port}"], capture_output=True,
                           text=True, check=True).stdout
    system = int(Path("/proc/sys/net/core/somaxconn").read_text())
    assert int(shown.split()[2]) == min(4096, system)


def test_one_client_does_not_fill_the_queue_of_a_node(fake, router):
    fake.add_table("t")
    fake.publish()
    for node in fake.nodes:
        node.behave = lambda operation: "hang"
    connection = router.raw()
    connection.settimeout(0.5)
    value = b"v" * 70_000
    with pytest.raises(TimeoutError):
        for number in range(1_200):
            connection.sendall(encode("HSET", "t", number, value))
    assert router.metric("kvrouter_pending_bytes") < 6 << 20
    assert router.metric(r'kvrouter_requests_shed_total\{reason="node_full"\}') == 0


def test_commands_that_came_together_share_their_time(fake, router):
    fake.add_table("t")
    fake.set_leader(1, 0)
    fake._table = lambda writer, reader: None
    connection = router.raw()
    start = time.monotonic()
    connection.sendall(b"".join(encode("HSET", f"new{n}", "k", "v") for n in range(200))
                       + encode("HSET", "t", "k", "v") + encode("HGET", "missing", "k"))
    replies = b""
    while replies.count(b"\r\n") < 202:
        replies += connection.recv(1 << 16)
    assert all(line.startswith(b"-UNAVAILABLE ") for line in replies.split(b"\r\n")[:-1])
    assert time.monotonic() - start < 2 * DEADLINE_MILLIS / 1000
    # What comes later has its own time.
    start = time.monotonic()
    connection.sendall(encode("HSET", "later", "k", "v"))
    assert read_until(connection, b"\r\n").startswith(b"-UNAVAILABLE ")
    assert time.monotonic() - start > 0.9 * DEADLINE_MILLIS / 1000


def test_a_leader_that_dies_behind_long_commands_costs_one_answer(fake, router):
    """All came together, longer ago than requests are tried: the time of the others begins with the outage."""
    fake.add_table("t")
    fake.publish()

    def behave(operation):
        if operation.is_write:
            fake.nodes[0].server.close()
            return "drop"
        time.sleep(0.4 * DEADLINE_MILLIS / 1000)
        return None

    fake.nodes[0].behave = behave
    connection = router.raw()
    connection.sendall(3 * encode("HLEN", "t") + encode("HSET", "t", "a", "v")
                       + encode("EXISTS", "t") + encode("HLEN", "t"))
    assert read_until(connection, b":1\r\n").startswith(b":0\r\n:0\r\n:0\r\n-UNKNOWN ")
    time.sleep(0.3)
    fake.set_leader(1, 2)
    assert read_until(connection, b"\r\n") == b":0\r\n"


def test_a_table_dropped_under_way_is_a_missing_one(fake, router):
    client = router.redis()

    def drop(operation):
        if fake.tables.pop("t", None):
            fake.revision += 1
        return response(operation.token, fake_cluster.STALE_EPOCH)

    def with_table(call):
        fake.nodes[0].behave = lambda operation: None
        fake.add_table("t")
        fake.publish()
        wait_for(lambda: client.exists("t"))
        fake.nodes[0].behave = drop
        return call()

    assert with_table(lambda: client.hget("t", "k")) is None
    assert with_table(lambda: client.hmget("t", "k", "l")) == [None, None]
    assert with_table(lambda: client.hdel("t", "k")) == 0
    with pytest.raises(redis.exceptions.TryAgainError):
        with_table(lambda: client.hset("t", "k", "v"))


def test_a_table_that_is_worked_on_is_dropped_later(fake, router):
    fake.add_table("t")
    fake.publish()
    answer = fake._table

    def refuse(writer, reader):
        number, kind = struct.unpack_from("<IB", reader.data)
        if kind == 3:
            return answer(writer, reader)
        writer.write(fake_cluster.frame(fake_cluster.TABLE_RESPONSE, struct.pack(
            "<IB", number, fake_cluster.REFUSED) + fake_cluster.blob("operation 7 works on t")))

    fake._table = refuse
    for call in (lambda: router.redis().delete("t"),
                 lambda: router.redis().execute_command("KV.DROP", "t")):
        with pytest.raises(redis.exceptions.TryAgainError, match="operation 7 works on t"):
            call()


@pytest.mark.parametrize("virtual_ranges", [0, 7], ids=["RANGE", "HASH"])
def test_a_scan_goes_on_at_any_router(fake, tmp_path, virtual_ranges):
    splits = [] if virtual_ranges else ["customer:profile:0000000150", "order"]
    fake.add_table("t", splits, virtual_ranges)
    keys = sorted([f"customer:profile:{number:010}".encode() for number in range(300)]
                  + [f"order:{number:010}".encode() for number in range(40)])
    routers = [Router(fake, tmp_path / f"router-{n}.log") for n in (1, 2)]
    routers[0].redis().hset("t", mapping={key: b"v" for key in keys})
    for count in (7, 100):
        found, cursor = [], 0
        for router in itertools.cycle(routers):
            cursor, page = router.redis().hscan("t", cursor, count=count)
            found += page
            # Some clients keep cursors as floating-point numbers.
            assert int(float(cursor)) == cursor
            if cursor == 0:
                break
        assert found == keys
    for number in (1, 17, 2**60):
        assert "start again from 0" in error_of(lambda: routers[0].redis().hscan("t", number))
        assert "start again from 0" in error_of(lambda: routers[0].redis().scan(number))
    for router in routers:
        assert router.stop() == 0


def test_tools_say_the_password_of_the_environment(fake, tmp_path):
    router = Router(fake, tmp_path / "router.log", "--auth-password=secret")
    fake.add_table("t")
    fake.publish()
    address = f"127.0.0.1:{router.port}"
    (tmp_path / "playground.json").write_text(json.dumps({
        "routers": [{"name": "router-1", "resp": address, "admin": ""}], "nodes": [],
        "controllers": [{"name": "controller-1", "rpc": f"127.0.0.1:{fake.port}", "admin": ""}]}))

    def run(password, *words):
        environment = {**os.environ, "REDISCLI_AUTH": password} if password else None
        return subprocess.run([BINARIES / words[0], *words[1:]], capture_output=True, text=True,
                              timeout=60, env=environment)

    place = ["--dir", tmp_path]
    assert run("secret", "kvctl", "record", "put", "t", "k", "v", *place).returncode == 0
    assert run("secret", "kvctl", "record", "get", "t", "k", *place).stdout == "v\n"
    assert run("secret", "kvctl", "record", "list", "t", *place).stdout == "k\tv\n"
    assert run("secret", "kvctl", "record", "delete", "t", "k", *place).stdout == "deleted\n"
    assert run(None, "kvctl", "record", "get", "t", "k", *place).returncode == 4
    assert run("wrong", "kvctl", "record", "get", "t", "k", *place).returncode == 4
    bench = ["kvbench", "--port", str(router.port), "--requests", "100", "--connections", "2"]
    assert run("secret", *bench).returncode == 0
    assert run("wrong", *bench).returncode == run(None, *bench).returncode == 1
    assert router.stop() == 0


def test_a_password_is_asked_for(fake, tmp_path):
    router = Router(fake, tmp_path / "router.log", "--auth-password=secret")
    with pytest.raises(redis.AuthenticationError):
        router.redis().ping()
    with pytest.raises(redis.AuthenticationError, match="invalid username-password"):
        router.redis(password="wrong").ping()
    for protocol in (2, 3):
        assert router.redis(password="secret", protocol=protocol).ping()
        assert router.redis(username="default", password="secret", protocol=protocol).ping()
    assert router.stop() == 0


def test_the_stop_answers_what_is_under_way(fake, tmp_path):
    router = Router(fake, tmp_path / "router.log")
    fake.add_table("t")
    fake.publish()
    release = []
    fake.nodes[0].behave = lambda operation: release.append(operation) or "hang"
    connection = router.raw()
    connection.sendall(encode("HSET", "t", "k", "v"))
    wait_for(lambda: release, what="the write at the node")
    router.process.terminate()

    async def answer():
        for writer in fake.nodes[0].writers:
            writer.write(fake_cluster.frame(fake_cluster.RESPONSES, fake.apply(release[0])))

    fake.call(answer())
    assert read_until(connection, b"\r\n") == b":1\r\n"
    assert router.process.wait(10) == 0


def test_a_client_at_work_hears_of_the_stop_with_an_answer(fake, tmp_path):
    """Neither in front of a command nor with one on its way: nobody asks in vain."""
    router = Router(fake, tmp_path / "router.log")
    fake.add_table("t")
    fake.publish()
    connection = router.raw()
    written = 0
    while True:
        # As libraries do that look after their connections.
        for command, answer in ((encode("PING"), b"+PONG\r\n"), (encode("HSET", "t", written, 1), b":1\r\n")):
            connection.sendall(command)
            assert read_until(connection, b"\r\n") == answer
        written += 1
        if written == 100:
            router.process.terminate()
        if select.select([connection], [], [], 0)[0]:
            assert connection.recv(1) == b""
            break
    assert written >= 100 and sum(operation.is_write for operation in fake.nodes[0].seen) == written
    assert router.process.wait(10) == 0


def test_a_router_that_was_checked_serves_on_for_a_while(fake, tmp_path):
    router = Router(fake, tmp_path / "router.log", "--stop-delay=1500ms")
    check = router.raw()

    def ready():
        check.sendall(b"KV.READY\r\n")
        return read_until(check, b"\r\n")

    assert ready() == b"+READY\r\n"
    start = time.monotonic()
    router.process.terminate()
    wait_for(lambda: ready() == b"-UNAVAILABLE the router stops\r\n", 1, "the refusal")
    assert router.redis().hset("t", "k", "v") == 1
    assert router.process.wait(10) == 0
    assert time.monotonic() - start >= 1.5


@pytest.mark.skipif(
    shutil.which("systemd-socket-activate") is None, reason="systemd-socket-activate is missing")
def test_a_socket_that_systemd_passes_is_served(fake):
    fake.add_table("t")
    port = free_port()
    process = subprocess.Popen(
        ["systemd-socket-activate", "-l", f"127.0.0.1:{port}", BINARIES / "kvrouter",
         f"--controllers=127.0.0.1:{fake.port}"], stderr=subprocess.DEVNULL)
    try:
        connection = wait_for(lambda: connect(port), what="the activating socket")
        connection.sendall(encode("HSET", "t", "k", "v"))
        assert read_until(connection, b"\r\n") == b":1\r\n"
    finally:
        process.terminate()
        assert process.wait(10) == 0


def connect(port):
    try:
        return socket.create_connection(("127.0.0.1", port), timeout=10)
    except OSError:
        return None
