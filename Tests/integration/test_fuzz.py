"""Hostile bytes at the ports of every daemon: no process may end, and the service goes on.

RANGEKEEPER_FUZZ_SECONDS (3) is the time given to each port, RANGEKEEPER_FUZZ_SEED repeats a run.
"""

import os
import random
import socket
import struct
import time

import pytest

import fake_cluster as wire
import fake_telemetry as telemetry
from conftest import is_alive, wait_for
from drawn_commands import CommandTable, resp
from test_client_sessions import Session

pytestmark = pytest.mark.fault

SECONDS = float(os.environ.get("RANGEKEEPER_FUZZ_SECONDS", "3"))
SEED = int(os.environ.get("RANGEKEEPER_FUZZ_SEED", random.randrange(1 << 32)))

NODE, ROUTER, CONTROLLER, TOOL = 1, 2, 3, 4
PEER_MESSAGES, SNAPSHOT_CHUNK, SNAPSHOT_ACK = 4, 5, 6
QUOTA_USAGE = 63
REGISTER, REGISTERED, HEARTBEAT, COMMANDS, OUTCOMES = 7, 8, 9, 10, 11
ADMIN_REQUEST, ADMIN_RESPONSE, LEADER_NOTICE = 14, 15, 20
EXECUTE, QUERY, STORE, RESULT, WAIT = 10, 11, 12, 13, 14
HUB_INPUT = 70
WAIT_CANCELLATIONS, SHARDING_REPORTS = 68, 80
PIECE_REQUEST, PIECE, SCRIPT_KILL = 90, 91, 92
MOST = 0xFFFF_FFFF_FFFF_FFFF


def hello(role, node=0, expects=0):
    return wire.frame(wire.HELLO, struct.pack("<BQII", role, 0, node, expects)
                      + wire.blob("fuzz") + wire.sequence([]))


def operation(group, shard, code, flags=0, key=b"k", value=b"v", epoch=1):
    expected = bytes(16) if flags & wire.CONDITIONAL else b""
    return struct.pack("<IIIIBBHII", 7, group, shard, epoch, code, flags, 0, len(key),
                       len(value)) + expected + key + value


def list_request(parts, limit=10, bytes_max=1 << 20, start=b""):
    return (wire.sequence([struct.pack("<II", *part) for part in parts]) + wire.blob(start)
            + b"\x00\x00" + struct.pack("<IIB", limit, bytes_max, 0))


def peer_message(group, sender, receiver, kind, term, rest):
    return struct.pack("<IIIBQ", group, sender, receiver, kind, term) + rest


def entry(term, index, payload=b"", kind=1):
    return struct.pack("<QQB", term, index, kind) + wire.blob(payload)


def peer_messages(group, sender, receiver, term, number):
    """One message of each kind, with `number` for every index, instant and round."""
    def message(kind, rest):
        return peer_message(group, sender, receiver, kind, term, rest)
    return [
        message(1, struct.pack("<QQBB", number, term, 1, 0)),
        message(1, struct.pack("<QQBB", number, term, 0, 1)),
        message(2, struct.pack("<BBQ", 1, 1, number)),
        message(2, struct.pack("<BBQ", 0, 0, number)),
        message(3, struct.pack("<QQ", number, term) + wire.sequence([]) + struct.pack("<Q", number)),
        message(3, struct.pack("<QQ", number, term)
                + wire.sequence([entry(term, (number + 1) & MOST, b"x")])
                + struct.pack("<Q", number)),
        message(4, struct.pack("<BQQQ", 1, number, number, term)),
        message(4, struct.pack("<BQQQ", 0, number, number, term)),
        message(5, struct.pack("<QQQ", number, number, number)),
        message(6, struct.pack("<BQQQ", 1, number, number, number)),
        message(7, b""),
        message(8, struct.pack("<QQ", number, term)),
    ]


def snapshot_chunk(group, sender, receiver, term, index, state=b"", sequence=0, last=1):
    return (struct.pack("<IIIQQIQQB", group, sender, receiver, term, 99, sequence, index, term,
                        last)
            + wire.blob(state) + bytes(16)
            + wire.sequence([wire.blob("key") + wire.blob("value")]))


def node_bodies(group, sender, receiver, shard):
    yield wire.REQUESTS, b"".join(
        operation(group, shard, code, flags) for code in (1, 2, 3) for flags in (0, 1, 2, 4, 8))
    yield wire.REQUESTS, operation(group, shard, wire.LIST,
                                   value=list_request([(shard, 1)], limit=10_000))
    yield wire.REQUESTS, operation(group, shard, 16) + operation(group, shard, 17)
    for message in peer_messages(group, sender, receiver, 5, 3):
        yield PEER_MESSAGES, message
    yield SNAPSHOT_CHUNK, snapshot_chunk(group, sender, receiver, 5, 3)
    yield SNAPSHOT_ACK, struct.pack("<IIIQIB", group, sender, receiver, 99, 1, 0)
    yield COMMANDS, struct.pack("<QQI", 1, 1, 0)


def program(text, is_transaction=False, blocks=False):
    """`text`: commands, separated by `|`."""
    rules = b"\x01" + wire.sequence([wire.blob("*:*") + b"\x03"])
    watched = wire.sequence([wire.blob("w:1") + bytes(16)] if is_transaction else [])
    blocking = struct.pack("<BQQ", 1, 1, 1_000_000) if blocks else b"\0"
    commands = b"".join(resp(command.split()) for command in text.split(b"|"))
    head = struct.pack("<BBBBI", 2, is_transaction, 2, False, 0) + wire.sequence([wire.blob("t")])
    return head + rules + watched + blocking + wire.blob(commands)


def program_and_hub_bodies(group, term, shard, epoch):
    writes = b"RPUSH l:1 a b|ZADD z:1 1 a|XADD x:1 * f v|SPOP s:1|EVAL return(redis.call('lpop',KEYS[1])) 1 l:1"
    for code, value in ((QUERY, program(b"LRANGE l:1 0 -1|ZRANK z:1 a")), (EXECUTE, program(writes)),
                        (EXECUTE, program(writes, is_transaction=True)), (WAIT, program(b"BLPOP l:2 1", blocks=True)),
                        (STORE, b"\0v"), (RESULT, b"")):
        yield wire.REQUESTS, operation(group, shard, code, key=b"", value=value, epoch=epoch)
    names = wire.sequence([wire.blob("news"), wire.blob("n*")])
    requests = [*(struct.pack("<BIB", 1, 1, kind) + names for kind in range(3)),
                b"\0\0" + wire.blob("news") + wire.blob("text"), struct.pack("<BIB", 2, 1, 0) + names,
                b"\x03\0" + wire.blob("*"), b"\x04\0" + names, b"\x05"]
    yield HUB_INPUT, struct.pack("<BQIQII", 0, 1, group, term, shard, epoch) + wire.sequence(requests)
    yield HUB_INPUT, b"\x01" + wire.sequence([struct.pack("<I", 1)])
    yield from version_7_bodies(group, term, shard, epoch, requests)


def version_7_bodies(group, term, shard, epoch, hub_requests):
    """The optional fields of programs, pieces, registered waits, and the steps by which a router joins the hub."""
    digest = b"a" * 40
    scripts = b"\x14" + wire.sequence([wire.blob(digest) + wire.blob("return redis.call('keys', '*')")])
    scoped_rules = wire.sequence([wire.blob(b"\x03\x01*") + b"\x80", wire.blob(b"\x03*") + b"\x90"])
    fields = scripts + b"\x01\x02" + wire.blob("shop") + b"\x1e" + scoped_rules + b"\x1f"
    commands = b"EVALSHA %s 0|SCRIPT LOAD return|XGROUP CREATE x:2 g 0 MKSTREAM|XREADGROUP GROUP g c STREAMS x:2 >" % digest
    for code, value in ((EXECUTE, program(commands) + fields),
                        (WAIT, program(b"BLPOP l:2 1", blocks=True) + struct.pack("<BQ", 35, 1))):
        yield wire.REQUESTS, operation(group, shard, code, key=b"", value=value, epoch=epoch)
    piece = resp([b"SPOP", b"s:1"])
    announced = program(b"SCARD s:1") + struct.pack("<BII", 40, 1, len(piece))
    yield wire.REQUESTS, operation(group, shard, EXECUTE, key=b"", value=announced, epoch=epoch)
    yield PIECE, struct.pack("<III", 7, group, 0) + piece
    yield PIECE_REQUEST, struct.pack("<QII", 1, 0, 8)
    yield SCRIPT_KILL, struct.pack("<QB", 1, 1) + wire.blob("shop")
    yield WAIT_CANCELLATIONS, struct.pack("<IQIQ", group, 1, group, 2)
    seat = struct.pack("<IQII", group, term, shard, epoch)
    report = (struct.pack("<QBBB", 1, 1, 1, 1) + seat + struct.pack("<Q", 1) + wire.sequence([struct.pack("<Q", 1)])
              + wire.sequence([struct.pack("<QQ", 1, 1)]) + b"\0")
    users = wire.sequence([struct.pack("<I", 1) + wire.blob("shop")])
    for step, requests in ((b"\0", []), (b"\x01", hub_requests[:3]), (b"\x02" + report, []), (b"\x03", hub_requests)):
        yield HUB_INPUT, struct.pack("<BQQQ", 2, 1, 0, 0) + step + users + struct.pack("<Q", 1) + seat + wire.sequence(requests)
    yield HUB_INPUT, struct.pack("<BQ", 3, 1)
    yield HUB_INPUT, b"\x04"


def registration(name, node=0):
    return (struct.pack("<IQQ", node, 0, 4711) + wire.blob(name) + wire.blob("127.0.0.1:1")
            + wire.blob("") + wire.blob("") + b"\x01" + wire.sequence([wire.blob("/nowhere")]))


def heartbeat(node, term=1):
    disk = wire.blob("/nowhere") + b"\x01" + struct.pack("<QQQQQQ", 1, 1, 1, 1, 1, 1)
    replica = (struct.pack("<IIBB", 1, 1, 1, 1) + struct.pack("<QQQQQ", term, term, 1, 1, 1)
               + struct.pack("<IB", 1, 1) + wire.sequence([]))
    shard = struct.pack("<IIQQ", 1, 1, 1, 1) + b"\0" + wire.sequence([])
    return (struct.pack("<IQQQQ", node, 4711, 1, 0, 0) + wire.sequence([disk])
            + wire.sequence([replica]) + wire.sequence([shard]) + b"\0" + wire.sequence([])
            + wire.sequence([]))


def controller_bodies():
    yield REGISTER, registration("fuzz")
    yield HEARTBEAT, heartbeat(1)
    yield HEARTBEAT, heartbeat(5, MOST)
    yield OUTCOMES, wire.sequence([struct.pack("<QQB", 1, 1, 0)])
    yield wire.UNREACHABLE, struct.pack("<I", 1)
    yield wire.CLIENT_HEAT, wire.blob("cart") + wire.sequence([struct.pack("<IIIQQ", 1, 5, 5, MOST, MOST)])
    yield QUOTA_USAGE, b"\x01" + wire.blob("shop") + struct.pack("<6Q", *[1 << 40] * 6)
    yield telemetry.TELEMETRY, telemetry.message(2, [telemetry.report(2, {telemetry.TRAFFIC: telemetry.traffic([5, 1])})])
    aborts = wire.sequence([struct.pack("<I", 1) + wire.blob("transaction") + telemetry.numbers(3, 1)])
    yield telemetry.TELEMETRY, telemetry.message(2, [telemetry.report(2, {telemetry.ABORTS: aborts})])
    yield SHARDING_REPORTS, struct.pack("<BIQ", 0, 1, MOST) + wire.sequence([wire.blob("mget") + struct.pack("<Q", MOST)])
    yield wire.WATCH_MAP, struct.pack("<Q", 0)
    yield wire.WATCH_MAP, struct.pack("<Q", MOST)
    yield wire.TABLE_REQUEST, (
        struct.pack("<IB", 1, 1) + wire.blob("fuzzed") + struct.pack("<HBB", 16, 1, 0)
        + wire.sequence([]) + b"\x01")
    yield wire.TABLE_REQUEST, (
        struct.pack("<IB", 1, 1) + wire.blob("fuzzed2") + struct.pack("<HBB", 0, 1, 3)
        + wire.sequence([wire.blob("m"), wire.blob("t")]) + b"\x01")
    yield wire.TABLE_REQUEST, struct.pack("<IB", 1, 2) + wire.blob("fuzzed")
    yield wire.TABLE_REQUEST, struct.pack("<IB", 1, 3)
    for text in ('{"verb":"status"}', '{"verb":"shards","arguments":{"table":"fuzzed"}}',
                 '{"verb":"table.create","arguments":{"table":"fuzzed3","partition":"hash"}}'):
        yield ADMIN_REQUEST, struct.pack("<I", 1) + text.encode()


INTERESTING = (0, 1, 2, 0x7F, 0x80, 0xFF, 0x7FFF_FFFF, 0x8000_0000, 0xFFFF_FFFF, MOST, MOST - 1,
               MOST >> 1)


def mutated(generator, data):
    data = bytearray(data)
    for _ in range(generator.choice((1, 1, 2, 4, 16))):
        at = generator.randrange(len(data) + 1)
        match generator.randrange(5):
            case 0 if at < len(data):
                data[at] = generator.randrange(256)
            case 1:
                form = generator.choice("<B <H <I <Q".split())
                size = struct.calcsize(form)
                number = generator.choice(INTERESTING) & ((1 << 8 * size) - 1)
                data[at:at + size] = struct.pack(form, number)
            case 2:
                del data[at:at + generator.randrange(1, 9)]
            case 3:
                data[at:at] = generator.randbytes(generator.randrange(1, 9))
            case 4:
                data[at:at] = data[max(0, at - 40):at]
    return bytes(data)


class Peer:
    """A connection that sends what it is told, and reads what comes so that nothing blocks."""

    def __init__(self, address):
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=5)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def send(self, data):
        """False once the other side has closed."""
        try:
            self.socket.sendall(data)
            self.socket.setblocking(False)
            try:
                while data := self.socket.recv(1 << 16):
                    pass
                return False
            except BlockingIOError:
                return True
            finally:
                self.socket.settimeout(5)
        except OSError:
            return False

    def send_last(self, data):
        """Sends and waits for the other side to close, or for a moment to pass."""
        try:
            self.socket.sendall(data)
            self.socket.settimeout(0.1)
            end = time.monotonic() + 0.5
            while time.monotonic() < end:
                try:
                    if not self.socket.recv(1 << 16):
                        break
                except TimeoutError:
                    pass
        except OSError:
            pass


class Target:
    """A cluster with one table, whose processes must all stay."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.pids = {name: cluster.pid(name) for name in cluster.daemons}
        client = cluster.redis()
        client.execute_command("KV.CREATE", "t")
        client.hset("t", "k", "v")
        self.shard = cluster.json("shard", "list", "t")["shards"][0]
        self.group = cluster.group_of("t")

    def address(self, name):
        return self.cluster.daemons[name]["rpc"]

    def check(self, what=""):
        dead = [name for name, pid in self.pids.items() if not is_alive(pid)]
        assert not dead, f"{dead} ended; seed {SEED}; {what}\n{self.cluster.log_tails(5)}"

    def check_service(self, what=""):
        self.check(what)
        client = self.cluster.redis(timeout=3)
        wait_for(lambda: client.hset("t", "k", "again") is not None
                 and client.hget("t", "k") == b"again", 30, f"service after fuzzing, seed {SEED}")
        self.check(what)


@pytest.fixture
def target(fresh_cluster):
    return Target(fresh_cluster)


def throw(generator, target, address, first, bodies):
    """Mutated frames with correct checksums for SECONDS, a new connection when one is closed."""
    end, sent = time.monotonic() + SECONDS, 0
    while time.monotonic() < end:
        with Peer(address) as peer:
            peer.send(generator.choice(first))
            for _ in range(generator.randrange(1, 20)):
                kind, body = generator.choice(bodies)
                if generator.random() < 0.9:
                    body = mutated(generator, body)
                data = wire.frame(kind, body)
                if generator.random() < 0.05:
                    data = mutated(generator, data)
                sent += 1
                if not peer.send(data):
                    break
        if sent % 16 == 0:
            target.check(f"after {sent} frames")
    assert sent > 50


@pytest.mark.rules
@pytest.mark.real_timers
def test_mutated_frames_at_a_node(target):
    generator = random.Random(SEED)
    group, shard = target.group["id"], target.shard["id"]
    leader = target.group["leader"]
    # A peer that speaks for replicas of a group nobody has: what real peers say decides on data.
    bodies = [body for which in (group, 77) for body in node_bodies(which, 1, 2, shard)
              if which != group or body[0] == wire.REQUESTS]
    first = [hello(NODE, 2), hello(ROUTER), hello(TOOL), hello(CONTROLLER)]
    throw(generator, target, target.address(leader), first, bodies)
    target.check_service()


@pytest.mark.rules
@pytest.mark.real_timers
def test_mutated_programs_and_subscriptions_at_a_node(target):
    target.cluster.wait_until_risen()
    client = target.cluster.redis()
    client.sadd("s:1", *range(1_000))
    shard = target.cluster.json("shard", "list", "_keys")["shards"][0]
    group = target.cluster.group_of("_keys")
    bodies = list(program_and_hub_bodies(group["id"], group["term"], shard["id"], shard["epoch"]))
    throw(random.Random(SEED), target, target.address(group["leader"]), [hello(ROUTER)], bodies)
    target.check_service()
    assert client.scard("s:1") < 1_000, "no program was evaluated"
    assert client.rpush("after:1", "a") == 1 and client.publish("after", "text") >= 0


@pytest.mark.rules
@pytest.mark.real_timers
def test_messages_of_a_peer_with_extreme_numbers(target):
    """A broken peer may cost one replica its place, never a process."""
    name = next(replica["node"] for replica in target.group["replicas"]
                if replica["node"] != target.group["leader"])
    ids = {replica["node"]: replica["replica"] for replica in target.group["replicas"]}
    nodes = {node["name"]: node["id"] for node in target.cluster.json("node", "list")["nodes"]}
    leader = target.group["leader"]
    for term in (MOST, MOST - 1, 1 << 63, 1 << 62):
        for number in (MOST, MOST - 1, 1 << 63, 1 << 32, 0):
            messages = peer_messages(target.group["id"], ids[leader], ids[name], term, number)
            for message in messages:
                with Peer(target.address(name)) as peer:
                    peer.send(hello(NODE, nodes[leader]) + wire.frame(PEER_MESSAGES, message))
            target.check(f"term {term}, number {number}")
    for index in (MOST, MOST - 1, 1 << 63):
        for state in (b"", b"\xff" * 40, bytes(16)):
            chunk = snapshot_chunk(target.group["id"], ids[leader], ids[name], 1 << 33, index, state)
            with Peer(target.address(name)) as peer:
                peer.send_last(hello(NODE, nodes[leader]) + wire.frame(SNAPSHOT_CHUNK, chunk))
            target.check(f"snapshot at {index}")
    target.check_service()
    disks = {node["name"]: node["disks"] for node in target.cluster.json("node", "list")["nodes"]}
    assert all(disk["state"] == "healthy" for disk in disks[name]), disks[name]


def test_a_node_speaks_for_its_own_replicas(target):
    """A third node says what the leader would, in a term far ahead: nobody follows."""
    ids = {replica["node"]: replica["replica"] for replica in target.group["replicas"]}
    nodes = {node["name"]: node["id"] for node in target.cluster.json("node", "list")["nodes"]}
    leader = target.group["leader"]
    follower, third = (name for name in ids if name != leader)
    term = target.group["term"] + 100_000
    for message in peer_messages(target.group["id"], ids[leader], ids[follower], term, 0):
        with Peer(target.address(follower)) as peer:
            peer.send(hello(NODE, nodes[third]) + wire.frame(PEER_MESSAGES, message))
    # A term that somebody took reaches all others with the next heartbeats, and the controller.
    time.sleep(1)
    assert target.cluster.group_of("t")["term"] < term
    target.check_service()


def test_list_that_asks_for_too_much(target):
    """More than fits into a frame: the node's bound counts, not the asker's."""
    client = target.cluster.redis()
    for number in range(24):
        client.hset("t", f"large-{number:02}", bytes(1_000_000))
    target.cluster.wait_until_equal()
    parts = [(target.shard["id"], target.shard["epoch"])]
    for bytes_max in (0, 0xFFFF_FFFF):
        request = operation(
            target.group["id"], target.shard["id"], wire.LIST, epoch=target.shard["epoch"],
            value=list_request(parts, limit=10_000, bytes_max=bytes_max))
        with Peer(target.address(target.group["leader"])) as peer:
            peer.send_last(hello(ROUTER) + wire.frame(wire.REQUESTS, request))
        target.check(f"bytes_max {bytes_max}")
    target.check_service()


def test_a_node_without_the_group_gives_no_leader_hint(target):
    """A router believes the hint of the highest term."""
    request = operation(9999, 1, wire.GET)
    with Peer(target.address(target.group["leader"])) as peer:
        peer.socket.sendall(hello(ROUTER) + wire.frame(wire.REQUESTS, request))
        stream = peer.socket.makefile("rb")
        while True:
            count, _, kind, _, _ = struct.unpack("<IIBBH", stream.read(12))
            body = stream.read(count)
            if kind == wire.RESPONSES:
                break
    answer = wire.Reader(body)
    token, code, *_ = answer.take("IBBH")
    answer.raw(16)
    assert (token, code, answer.blob()) == (7, wire.NOT_LEADER, wire.leader_hint(0, 0))


def test_frame_full_of_tiny_operations(target):
    one = operation(target.group["id"], target.shard["id"], wire.GET, key=b"", value=b"")
    body = one * ((4 << 20) // len(one))
    with Peer(target.address(target.group["leader"])) as peer:
        peer.send_last(hello(ROUTER) + wire.frame(wire.REQUESTS, body))
    target.check_service()


@pytest.mark.rules
@pytest.mark.real_timers
def test_mutated_frames_at_the_controller(target):
    generator = random.Random(SEED)
    first = [hello(NODE, 1), hello(NODE), hello(ROUTER), hello(TOOL)]
    throw(generator, target, target.address("controller-1"), first, list(controller_bodies()))
    target.check_service()
    target.cluster.redis().execute_command("KV.CREATE", "after")
    target.cluster.redis().hset("after", "k", "v")


@pytest.mark.rules
@pytest.mark.real_timers
def test_mutated_commands_at_the_router(target):
    generator = random.Random(SEED)
    address = target.cluster.daemons["router-1"]["resp"]
    target.cluster.wait_until_risen()
    commands = CommandTable(Session(target.cluster.resp_port).ask).commands
    end, sent = time.monotonic() + SECONDS, 0
    while time.monotonic() < end:
        with Peer(address) as peer:
            for _ in range(generator.randrange(1, 20)):
                arguments = generator.choice(commands).draw(generator)
                if generator.random() < 0.5:
                    place = generator.randrange(len(arguments))
                    arguments[place] = mutated(generator, arguments[place])
                data = resp(arguments)
                if generator.random() < 0.5:
                    data = mutated(generator, data)
                if generator.random() < 0.05:
                    data = b" ".join(arguments) + b"\r\n"
                sent += 1
                if not peer.send(data):
                    break
        if sent % 16 == 0:
            target.check(f"after {sent} commands")
    assert sent > 50
    # Whatever it is by now.
    target.cluster.redis().delete("t")
    target.check_service()
