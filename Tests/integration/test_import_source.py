"""kvctl database import --from with a source that is incomplete, outdated or changing; and the state of streams in a copy."""

import contextlib
import json
import os
import signal
import socket
import threading

import pytest
import redis
from conftest import free_port, wait_for
from test_key_transfer import LATER, keys
from test_redis_import import FAILURE, REFUSED, UNHEALTHY, load, redis_server, source

FAST_REPLICATION = ("--repl-diskless-sync-delay", 0, "--repl-ping-replica-period", 1)


@pytest.fixture
def target(cluster):
    yield cluster
    for number in (1, 2):
        cluster.redis(db=number).flushdb()


@pytest.fixture
def replicated(tmp_path):
    """The ports of a primary with one key, and of its replica."""
    with (redis_server(tmp_path, *FAST_REPLICATION) as primary,
          redis_server(tmp_path, "--replicaof", "127.0.0.1", primary) as replica):
        source(primary).set("early", 1)
        wait_for(lambda: source(replica).exists("early"), what="the replica's copy")
        yield primary, replica


@contextlib.contextmanager
def relay(route, before_scan=lambda number: None):
    """A port that leads to `route()`. It calls `before_scan` with the number of each SCAN, from 1."""
    scans = 0

    def pump(origin, destination):
        nonlocal scans
        with contextlib.suppress(OSError):
            while data := origin.recv(1 << 16):
                if b"\r\nSCAN\r\n" in data:
                    scans += 1
                    before_scan(scans)
                destination.sendall(data)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)

    def serve():
        with contextlib.suppress(OSError), contextlib.ExitStack() as links:
            while True:
                client = links.enter_context(listener.accept()[0])
                server = links.enter_context(socket.create_connection(("127.0.0.1", route())))
                for ends in ((client, server), (server, client)):
                    threading.Thread(target=pump, args=ends, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)


def load_without_info(cluster, port, database, code):
    source(port, 0).execute_command("ACL", "SETUSER", "plain", "on", ">secret", "~*", "+@all", "-@dangerous")
    result = cluster.kvctl("database", "import", "--from", f"redis://plain:secret@127.0.0.1:{port}/{database}", "--database", 1, "-o", "json")
    assert result.returncode == code, result
    return json.loads(result.stdout)


def test_a_replica_is_a_source_only_while_it_follows_its_primary(target, replicated):
    primary, replica = replicated
    assert load(target, replica)["databases"][0]["verified"] == 1
    target.redis(db=1).flushdb()
    source(replica).config_set("masterauth", "outdated")
    source(primary).client_kill_filter(_type="replica")
    wait_for(lambda: source(replica).info("replication")["master_link_status"] == "down", what="a broken link")
    source(primary).set("late", 1)
    for flags in (["--dry-run"], []):
        assert load(target, replica, *flags, code=REFUSED)["sourceProblem"]["code"] == "disconnected-replica"
    assert not target.redis(db=1).keys()
    load(target, replica, "--incomplete", code=UNHEALTHY)
    assert target.redis(db=1).keys() == [b"early"]
    source(replica).config_set("replica-read-only", "no")
    source(replica).flushall()
    load(target, replica, code=REFUSED)


@pytest.mark.extended
def test_a_replica_that_hears_nothing_is_refused(target, replicated):
    primary, replica = replicated
    pid = source(primary).info("server")["process_id"]
    os.kill(pid, signal.SIGSTOP)
    assert load(target, replica, code=REFUSED)["sourceProblem"]["code"] == "silent-primary"


def test_without_info_only_a_standalone_primary_is_a_source(target, replicated, tmp_path):
    primary, replica = replicated
    assert load_without_info(target, primary, 1, 0)["databases"][0]["verified"] == 1
    assert load_without_info(target, replica, 1, REFUSED)["sourceProblem"]["code"] == "unverified-replica"
    with redis_server(tmp_path, "--cluster-enabled", "yes", "--cluster-port", free_port(), "--dbfilename", "node.rdb") as node:
        assert load_without_info(target, node, 0, REFUSED)["sourceProblem"]["code"] == "unverified-cluster-node"


@pytest.mark.parametrize(("scan", "command"), [
    (2, "FLUSHALL"), (2, "DEL expiring"), (3, "DEL lasting"), (2, "COPY lasting other DB 5"), (3, "SET lasting 1")])
def test_a_source_that_changes_between_passes_fails_the_import(target, tmp_path, scan, command):
    with redis_server(tmp_path) as port:
        source(port).set("lasting", 1)
        source(port).set("expiring", 1, pxat=LATER)
        with relay(lambda: port, lambda number: number == scan and source(port).execute_command(*command.split())) as relayed:
            report = load(target, relayed, code=FAILURE)
    assert report["sourceChanges"] and not report["databases"][0]["mismatches"]


def test_an_address_that_leads_to_another_server_fails_the_import(target, tmp_path):
    with redis_server(tmp_path) as first, redis_server(tmp_path) as second:
        source(first).set("k", 1)
        ports = iter([first])
        with relay(lambda: next(ports, second)) as relayed:
            result = target.kvctl("database", "import", "--from", f"redis://127.0.0.1:{relayed}")
    assert result.returncode == REFUSED and "another server" in result.stderr, result


def fill_streams(client):
    for key, length in (("plain", 2), ("deleted", 3), ("trimmed", 3), ("emptied", 1), ("large", 600)):
        pipeline = client.pipeline(transaction=False)
        for number in range(1, length + 1):
            pipeline.xadd(key, {"n": number}, id=f"{number}-0")
        pipeline.execute()
    for key, deleted in (("deleted", "3-0"), ("emptied", "1-0"), ("large", "300-0")):
        client.xdel(key, deleted)
    client.xtrim("trimmed", maxlen=1, approximate=False)


def streams(client):
    """XINFO STREAM in both forms, without what describes the layout in Redis."""
    return {(key, full): {name: value for name, value in client.xinfo_stream(key, full=full).items() if "radix" not in name}
            for key in client.keys("*") for full in (False, True) if not full or client.xlen(key)}


def test_streams_keep_their_state_through_import_and_export(target, tmp_path):
    with redis_server(tmp_path) as port:
        fill_streams(source(port))
        expected = streams(source(port))
        load(target, port)
    assert streams(target.redis(db=1)) == expected
    keys(target, "export", "*", tmp_path / "keys.jsonl", "--database", 1)
    keys(target, "import", tmp_path / "keys.jsonl", "--database", 2)
    assert streams(target.redis(db=2)) == expected
    with pytest.raises(redis.ResponseError):
        target.redis(db=2).xadd("deleted", {"n": 1}, id="2-1")
