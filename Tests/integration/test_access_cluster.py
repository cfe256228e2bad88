"""A cluster that requires authentication: the end of sessions, restores, audit entries and the internal ports."""

import json
import re
import resource
import socket
import ssl
import struct
import tarfile
from contextlib import ExitStack
from pathlib import Path

import pytest
from conftest import Cluster, wait_for
from fake_cluster import HELLO, PING, frame, hello
from test_access_limits import until_closed
from test_console_server import JSON, Browser
from test_redis_protocol import read_reply
from test_router import encode
from test_security import REFUSED, UNAUTHENTICATED, Person

JOINER = 5


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    top = tmp_path_factory.mktemp("access")
    cluster = Cluster(top / "cluster", "--secure", "--nodes", "1", "--replicas", "1", "--groups", "1",
                      "--data-backup-to", top / "backup")
    try:
        cluster.up()
        cluster.wait_until_risen()
        yield cluster
    finally:
        cluster.down()


def do(cluster, *words, **options):
    result = cluster.kvctl(*words, **options)
    assert result.returncode == 0, result.stderr
    return result


def add_user(cluster, name, *flags):
    do(cluster, "user", "add", name, "--password-file", "-", *flags, input="first")


def controller_log(cluster):
    return Path(cluster.directory, "logs/controller-1.log").read_text()


def connect(address):
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), timeout=8)


def connect_tls(cluster, address):
    context = ssl.create_default_context(cadata=do(cluster, "certs", "ca").stdout)
    context.check_hostname = False
    return context.wrap_socket(connect(address))


class Session:
    """One connection, which never reconnects."""

    def __init__(self, cluster, user, password="first"):
        self.socket = connect_tls(cluster, cluster.daemons["router-1"]["resp"])
        self.stream = self.socket.makefile("rb")
        wait_for(lambda: self.say("AUTH", user, password) == b"OK", what="the login")

    def say(self, *words):
        self.socket.sendall(encode(*words))
        return read_reply(self.stream)


def test_sessions_end_with_their_password_or_a_revocation(closed):
    add_user(closed, "anna")
    old = Session(closed, "anna")
    do(closed, "user", "password", "anna", "--keep-old", "--password-file", "-", input="second")
    new = Session(closed, "anna", "second")
    assert old.say("PING") == b"PONG"
    do(closed, "user", "password", "anna", "--revoke-old")
    assert until_closed(old.socket) == b"" and new.say("PING") == b"PONG"
    assert "warning" not in do(closed, "certs", "revoke", "user", "anna", "--yes").stderr
    assert until_closed(new.socket) == b""
    assert Session(closed, "anna", "second").say("PING") == b"PONG"


def test_revoking_an_unknown_name_warns(closed):
    for kind in ("user", "node"):
        assert f"no {kind} named ana" in do(closed, "certs", "revoke", kind, "ana", "--yes").stderr


def test_a_logout_ends_copies_of_the_cookie(closed):
    add_user(closed, "vera", "--role", "viewer")
    first, second, copy = (Browser(closed.daemons["controller-1"]["admin"]) for _ in range(3))
    assert first.login("vera", "first")["ok"] and second.login("vera", "first")["ok"]
    copy.cookie = first.cookie
    assert copy.call("status")["ok"]
    first.post("session", {"end": True})
    assert not copy.call("status")["ok"] and second.call("status")["ok"]


def test_failed_logins_leave_bounded_evidence(closed, tmp_path):
    browser = Browser(closed.daemons["controller-1"]["admin"])
    person = Person(closed, tmp_path)
    assert person.login("guess", "x", "--fingerprint", person.fingerprint).returncode == UNAUTHENTICATED
    for number in range(5):
        assert browser.login(f"guess-{number}", "x")["code"] == "unauthenticated"
    assert b"\nkvcontroller_failed_logins_total 6\n" in browser.ask("GET", "/metrics")[2]
    wait_for(lambda: len(re.findall("login failed.*guess.*127.0.0.1", controller_log(closed))) == 6, what="the log")

    def entries():
        return [one["outcome"] for one in closed.json("audit", "list")["commands"] if one["verb"] == "login.failed"]

    wait_for(lambda: entries() == ["refused"], what="one summary")
    do(closed, "audit", "verify")
    assert browser.login("n" * 100_000, "x")["code"] == "tooLarge"


def test_the_audit_log_names_the_client_that_dropped_a_table(closed):
    add_user(closed, "shop", "--allow", "shop*=all")
    session = Session(closed, "shop")
    for command in ("KV.DROP", "DEL", "UNLINK"):
        name = f"shop-{command}"
        assert session.say("KV.CREATE", name) == b"OK" and session.say(command, name) in (b"OK", b"1")
        entry = [one for one in closed.json("audit", "list")["commands"] if one["verb"] == "table.drop"][-1]
        assert json.loads(entry["arguments"]) == {
            "name": name, "clientUser": "shop", "clientAddress": f"127.0.0.1:{session.socket.getsockname()[1]}"}


def test_a_restore_gains_no_readers(closed, tmp_path):
    add_user(closed, "clerk", "--allow", "payroll*=all")
    add_user(closed, "ops", "--role", "operator", "--allow", "scratch*=read")
    clerk, ops = Session(closed, "clerk"), Person(closed, tmp_path)
    ops.first_login("ops", "first")
    assert clerk.say("KV.CREATE", "payroll") == b"OK"
    assert clerk.say("HSET", "payroll", "id", "98000") == b"1"
    do(closed, "backup", "now", "--scope", "data")
    moment = clerk.say("KV.PUT", "payroll", "other", "1").decode()
    restore = ("table", "restore", "payroll", "--at", moment, "--wait", "--as")
    refused = ops.kvctl(*restore, "scratch")
    assert refused.returncode == REFUSED and "needs read permission on payroll" in refused.stderr, refused
    do(ops, *restore, "payroll2")
    do(closed, *restore, "scratch")
    assert do(ops, "record", "get", "scratch", "id").stdout == "98000\n"


def test_a_bundle_is_private_and_can_omit_keys(closed, tmp_path):
    def bundle(name, *flags):
        do(closed, "debug", "bundle", "--to", tmp_path / name, *flags)
        assert (tmp_path / name).stat().st_mode & 0o777 == 0o600
        with tarfile.open(tmp_path / name) as archive:
            return b"".join(archive.extractfile(one).read() for one in archive if one.isfile())

    do(closed, "table", "create", "visits", "--split", "PRIVATE-1")
    do(closed, "split", "visits", "--at", "PRIVATE-2", "--to", "none", "--wait")
    assert b"PRIVATE" in bundle("whole", "--with-keys")
    redacted = bundle("redacted", "--redact-keys")
    assert b"PRIVATE" not in redacted and b'"visits"' in redacted
    assert "PRIVATE" not in controller_log(closed)


@pytest.mark.parametrize("daemon", ["controller-1", "node-1"])
def test_a_peer_without_a_certificate_may_send_little(closed, daemon):
    ping = frame(PING, bytes(17))
    for data in (struct.pack("<I", 8 << 20) + ping[4:], ping * 20):
        with connect_tls(closed, closed.daemons[daemon]["rpc"]) as connection:
            connection.sendall(frame(HELLO, hello(JOINER, 0, "new", cluster=0), levels=(1, 200)) + data)
            assert b"before authentication" in until_closed(connection)


def test_silent_connections_do_not_lock_out_kvctl(closed):
    pid = closed.pid("controller-1")
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        stack.callback(resource.prlimit, pid, resource.RLIMIT_NOFILE, before)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (400, before[1]))
        for _ in range(400):
            stack.enter_context(connect(closed.daemons["controller-1"]["rpc"]))
        do(closed, "table", "list")


def test_unfinished_http_bodies_share_a_budget(closed):
    browser = Browser(closed.daemons["controller-1"]["admin"])
    head = b"POST /console/call HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000001\r\n\r\n"

    def status(size):
        return browser.ask("POST", "/console/call", " " * size, **JSON)[0]

    with ExitStack() as stack:
        for _ in range(33):
            stack.enter_context(connect(browser.address)).sendall(head + bytes(1_000_000))

        def is_full():
            # The probe itself may have displaced one of them.
            stack.enter_context(connect(browser.address)).sendall(head + bytes(1_000_000))
            return status(1_000_000) == 503

        wait_for(is_full, 5, "the refusal")
        assert status(100) == 401
    wait_for(lambda: status(1_000_000) == 401, what="a free budget")
