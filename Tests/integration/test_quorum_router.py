"""kvrouter alone with a table that has no leader, against owners in Python (fake_quorum.py)."""

import pytest
import redis
from conftest import wait_for
from fake_quorum import KEEP, QuorumCluster
from test_router import Router


@pytest.fixture
def start(tmp_path):
    running = []

    def begin(**options):
        running.append(QuorumCluster(**options))
        running.append(Router(running[0], tmp_path / "router.log"))
        return running[0], running[1].redis()

    yield begin
    fake, router = running
    assert router.stop() == 0, (tmp_path / "router.log").read_text()
    fake.close()


def test_records_of_a_table_without_a_leader(start):
    fake, client = start()
    assert client.hget("t", "a") is None
    assert client.hset("t", "a", "1") == 1 and client.hset("t", "a", "2") == 0
    assert client.hget("t", "a") == b"2"
    assert client.hset("t", mapping={"b": "3", "c": "4"}) == 2
    assert client.hmget("t", ["a", "b", "x"]) == [b"2", b"3", None]
    assert client.hexists("t", "a") and not client.hexists("t", "x")
    assert client.hstrlen("t", "a") == 1 and client.httl("t", "a", "x") == [-1, -2]
    sequencer = client.execute_command("KV.PUT", "t", "d", "5")
    assert client.execute_command("KV.GET", "t", "d") == [b"5", sequencer]
    assert client.execute_command("KV.GET", "t", "d", "QUORUM") == [b"5", sequencer]
    assert client.execute_command("KV.GET", "t", "d", "STALE", "1s") == [b"5", sequencer, 0]
    # The router's own number.
    assert sequencer.endswith(b"%08x" % fake.numbers)
    assert client.hdel("t", "a", "x") == 1 and client.execute_command("KV.DEL", "t", "d") == 1
    assert client.execute_command("KV.DEL", "t", "d") == 0
    assert client.hgetall("t") == {b"b": b"3", b"c": b"4"}
    assert client.hlen("t") == 2 and client.hkeys("t") == [b"b", b"c"]
    # Not only the two that were waited for.
    wait_for(lambda: sum(key[2:] == b"b" for records in list(fake.held.values()) for key in list(records)) == 3,
             what="the record on all three owners")
    described = client.execute_command("KV.DESCRIBE", "t")
    described = dict(zip(described[::2], described[1::2])) if isinstance(described, list) else described
    assert described[b"consistency"] == b"QUORUM" and (described[b"write"], described[b"read"]) == (2, 2)


def test_commands_of_a_connection_keep_their_order(start):
    _, client = start()
    with client.pipeline(transaction=False) as pipeline:
        for number in range(40):
            pipeline.hset("t", "k", number)
            pipeline.hget("t", "k")
        answers = pipeline.execute()
    assert answers[1::2] == [str(number).encode() for number in range(40)]


def test_thousands_of_commands_for_one_key_at_once(start):
    fake, client = start()
    with client.pipeline(transaction=False) as pipeline:
        for number in range(5_000):
            pipeline.hset("t", "k", number)
        pipeline.hget("t", "k")
        assert pipeline.execute() == [1] + [0] * 4_999 + [b"4999"]
    # Whoever waits is joined with others.
    assert len(fake.asked) < 1_000


def test_lists_go_through_all_ranges(start):
    fake, client = start(ranges=64)
    records = {f"key {number:04}".encode(): str(number).encode() for number in range(1_000)}
    keys = list(records)
    # The owners are one Python process: it gets little at a time.
    for start_at in range(0, len(keys), 50):
        some = keys[start_at : start_at + 50]
        assert client.hset("t", mapping={key: records[key] for key in some}) == 50
        assert client.hdel("t", *[key for key in some if key.endswith(b"0")]) == 5
    records = {key: value for key, value in records.items() if not key.endswith(b"0")}
    assert client.hgetall("t") == records and client.hlen("t") == 900
    fake.asked.clear()
    assert list(client.hscan_iter("t", count=10)) == list(records.items())
    # Each page asks each range, so it has more than ten.
    assert len(fake.asked) < 3 * 900
    cursor, page = client.execute_command("KV.LIST", "t", "FROM", "key 05", "LIMIT", "3")
    assert page[::3] == [b"key 0501", b"key 0502", b"key 0503"]
    _, page = client.execute_command("KV.LIST", "t", "CURSOR", cursor, "LIMIT", "1")
    assert page[::3] == [b"key 0504"]
    assert client.hrandfield("t") in records


def test_what_needs_a_leader_is_refused(start):
    _, client = start()
    client.hset("t", "a", "1")
    refused = [
        ("HSETNX", "t", "a", "2"), ("HINCRBY", "t", "a", "1"), ("HINCRBYFLOAT", "t", "a", "1"),
        ("HEXPIRE", "t", "1", "FIELDS", "1", "a"), ("HGETDEL", "t", "FIELDS", "1", "a"),
        ("HSETEX", "t", "EX", "1", "FIELDS", "1", "a", "2"), ("KV.PUT", "t", "a", "2", "IF", "ABSENT"),
        ("KV.PUT", "t", "a", "2", "ACKS", "ALL"), ("KV.DEL", "t", "a", "IF", f"{1:016x}-{0:08x}-{1:08x}")]
    for command in refused:
        with pytest.raises(redis.ResponseError, match="not supported on a quorum table"):
            client.execute_command(*command)
    with client.pipeline() as pipeline, pytest.raises(redis.ResponseError, match="not supported on a quorum table"):
        pipeline.hset("t", "a", "2")
        pipeline.hget("t", "a")
        pipeline.execute()
    with pytest.raises(redis.ResponseError, match="CONTEXT applies only to tables created with CONFLICTS KEEP"):
        client.execute_command("KV.PUT", "t", "a", "2", "CONTEXT", "k" + 16 * "0")
    assert client.hget("t", "a") == b"1"


def test_a_node_that_is_gone_or_frozen(start):
    fake, client = start()
    fake.nodes[0].is_silent = True
    for number in range(20):
        assert client.hset("t", number, number) == 1 and client.hget("t", number) == str(number).encode()
    fake.call(fake.nodes[0].stop())
    for number in range(20):
        assert client.hset("t", number, "x") == 0 and client.hget("t", number) == b"x"
    fake.call(fake.nodes[1].stop())
    with pytest.raises(redis.ResponseError, match="UNAVAILABLE|UNKNOWN"):
        client.hset("t", "a", "1")
    with pytest.raises(redis.ResponseError, match="UNAVAILABLE"):
        client.hget("t", "a")


def test_kept_conflicts_come_with_a_context(start):
    _, client = start(conflicts=KEEP)
    execute = client.execute_command
    assert execute("KV.GET", "t", "a") is None
    execute("KV.PUT", "t", "a", "1")
    execute("KV.PUT", "t", "a", "2")
    values, context = execute("KV.GET", "t", "a")
    assert sorted(values) == [b"1", b"2"] and client.hget("t", "a") == b"2"
    execute("KV.PUT", "t", "a", "3")
    execute("KV.PUT", "t", "a", "1+2", "CONTEXT", context)
    values, context = execute("KV.GET", "t", "a")
    assert sorted(values) == [b"1+2", b"3"]
    assert execute("KV.DEL", "t", "a", "CONTEXT", context) == 1
    assert execute("KV.GET", "t", "a") is None and client.hget("t", "a") is None
    with pytest.raises(redis.ResponseError, match="KV.DEL table key CONTEXT"):
        client.hdel("t", "a")
    for wrong in ("", "x", "k", "k01", execute("KV.PUT", "t", "b", "1")):
        with pytest.raises(redis.ResponseError, match="invalid context: use the one"):
            execute("KV.PUT", "t", "a", "1", "CONTEXT", wrong)
    for command in (("KV.PUT", "t", "b", "2"), ("KV.DEL", "t", "b")):
        with pytest.raises(redis.ResponseError, match="belongs to another key"):
            execute(*command, "CONTEXT", context)
    assert execute("KV.GET", "t", "b")[0] == [b"1"]


def test_a_router_has_its_number_before_the_first_write(start):
    """There may be no controller then."""
    cluster, _ = start()
    wait_for(lambda: cluster.numbers == 1_001, what="the request for a number")


def test_a_new_map_is_followed(start):
    fake, client = start()
    client.hset("t", "a", "1")
    fake.epoch += 1
    # Nobody tells the router: owners of a later epoch do.
    assert client.hget("t", "a") == b"1"


def test_how_a_table_is_asked_for(start):
    fake, client = start()
    execute = client.execute_command
    assert execute("KV.CREATE", "n", "CONSISTENCY", "QUORUM")
    assert execute(
        "KV.CREATE", "m", "PARTITION", "HASH", "VRANGES", "8", "CONSISTENCY", "quorum", "REPLICAS", "5", "WRITE", "3",
        "READ", "1", "CONFLICTS", "KEEP", "SLOPPY", "WEAK")
    assert fake.wishes == {"n": (64, 0, 0, 0, 1, 0, 0), "m": (8, 5, 3, 1, 2, 1, 1)}
    for words, reason in [
            (("CONSISTENCY", "strong"), "CONSISTENCY must be LEADER or QUORUM"),
            (("CONSISTENCY", "QUORUM", "PARTITION", "RANGE"), "CONSISTENCY QUORUM requires PARTITION HASH"),
            (("CONSISTENCY", "QUORUM", "ACKS", "ALL"), "ACKS requires CONSISTENCY LEADER"),
            (("WRITE", "2"), "require CONSISTENCY QUORUM"), (("SLOPPY",), "require CONSISTENCY QUORUM"),
            (("CONSISTENCY", "QUORUM", "WRITE", "none"), "WRITE must be a number"),
            (("CONSISTENCY", "QUORUM", "CONFLICTS", "ALL"), "CONFLICTS must be LAST or KEEP"),
            (("CONSISTENCY", "QUORUM", "REPLICAS", "3", "READ", "1", "WRITE", "3"), "more than half")]:
        with pytest.raises(redis.ResponseError, match=reason):
            execute("KV.CREATE", "x", *words)
    assert "x" not in fake.wishes
