"""A router beside scripted daemons: limits on logins, input and patterns, and names that must stay hidden."""

import select
import socket
import ssl
import time
from contextlib import suppress

import pytest
import test_client_security
from conftest import wait_for
from fake_security import ALL, READ, User, openssl
from test_client_security import ANNA, Line
from test_redis_protocol import read_reply
from test_router import encode

authority, fake = test_client_security.authority, test_client_security.fake
security, start = test_client_security.security, test_client_security.start


def until_closed(connection):
    """All that arrives before the peer closes. Raises TimeoutError if it does not."""
    received = b""
    try:
        while part := connection.recv(65536):
            received += part
    except (ConnectionError, ssl.SSLError):
        pass
    return received


def with_certificate(router, authority, files):
    context = ssl.create_default_context(cafile=authority.certificate)
    context.load_cert_chain(*files)
    return context.wrap_socket(router.raw(), server_hostname="localhost")


def test_input_before_login_is_limited(start):
    router = start("--auth-password=secret")
    large = encode("SET", "k", "v" * 500_000)
    for data in (large[:40], b"x" * 20_000, b"\n" * 20_000, b"PING\r\n" * 200, b"KV.READY\r\n" * 200,
                 encode("AUTH", "secret") + encode("RESET") + large[:40]):
        with router.raw() as connection:
            connection.sendall(data)
            last = until_closed(connection).splitlines()[-1]
            assert last.startswith(b"-NOAUTH") and b"before authentication" in last
    checker = Line(router)
    assert all(checker.say("KV.READY") == b"READY" for _ in range(200))


def test_a_large_pipeline_may_follow_auth(start):
    router = start("--auth-password=secret", users=[ANNA])
    # The second login is answered from the cache.
    for _ in range(2):
        line = Line(router)
        line.socket.sendall(encode("AUTH", "anna", "right") + encode("ECHO", "v" * 500_000) + b"PING\r\n" * 200)
        assert [read_reply(line.stream) for _ in range(202)] == [b"OK", b"v" * 500_000] + [b"PONG"] * 200


def test_silent_connections_give_way(start):
    router = start("--auth-password=secret", "--clients-max=5")
    first = Line(router, "default", "secret")
    silent = [router.raw() for _ in range(4)]
    # They are protected at first. This refusal of a silent client takes as long as that lasts.
    assert b"max number of clients" in until_closed(router.raw())
    time.sleep(0.2)
    others = [Line(router, "default", "secret") for _ in range(4)]
    assert all(until_closed(one) == b"" for one in silent)
    assert b"max number of clients" in until_closed(router.raw())
    assert all(line.say("PING") == b"PONG" for line in [first, *others])


@pytest.mark.parametrize("has_password", [True, False])
def test_only_overdue_logins_time_out(authority, start, has_password):
    router = start("--clients-login-timeout=1s", *["--auth-password=secret"] * has_password, users=[ANNA])
    pooled = with_certificate(router, authority, authority.issue("user/anna"))
    silent, partial = Line(router), router.raw()
    partial.sendall(b"*2\r\n$4\r\nAU")
    if has_password:
        assert until_closed(silent.socket) == until_closed(partial) == b""
    else:
        time.sleep(2.5)
        assert silent.say("PING") == b"PONG"
    pooled.sendall(b"PING\r\n")
    assert pooled.recv(100) == b"+PONG\r\n"


def test_unfinished_commands_share_a_budget(start):
    router = start("--clients-input-max=1MiB")
    # Twice, because the budget must be free again afterwards.
    for _ in range(2):
        largest, other = Line(router), Line(router)
        assert largest.say("MULTI") == b"OK" and largest.say("SET", "k", "v" * 800_000) == b"QUEUED"
        command = encode("ECHO", "v" * 500_000)
        other.socket.sendall(command[:-10])
        assert b"clients.input-max" in until_closed(largest.socket)
        other.socket.sendall(command[-10:])
        assert len(read_reply(other.stream)) == 500_000 and other.say("GET", "k") is None


def test_argument_lists_and_watched_keys_count_as_input(start):
    router = start("--clients-input-max=1MiB")
    with router.raw() as connection:
        connection.sendall(b"*60001\r\n" + b"$0\r\n\r\n" * 60_000)
        assert b"clients.input-max" in until_closed(connection)
    watcher, other = Line(router), router.raw()
    for number in range(40):
        assert watcher.say("WATCH", f"{number:020000}") == b"OK"
    other.sendall(encode("ECHO", "v" * 500_000)[:-10])
    assert b"clients.input-max" in until_closed(watcher.socket)


def test_an_executed_command_is_freed_although_another_has_begun(start):
    router = start("--clients-input-max=1MiB")
    lines = [Line(router) for _ in range(6)]
    for line in lines:
        line.socket.sendall(encode("ECHO", "v" * 500_000) + b"P")
        assert len(read_reply(line.stream)) == 500_000
    for line in lines:
        line.socket.sendall(b"ING\r\n")
        assert read_reply(line.stream) == b"PONG"


def proxied(router, host):
    line = Line(router)
    line.socket.sendall(f"PROXY TCP4 {host} 127.0.0.1 1000 6379\r\n".encode())
    return line


def test_a_flood_behind_a_proxy_displaces_its_own_connections(start):
    router = start("--auth-password=secret", "--clients-max=4", "--proxy-from=127.0.0.1")
    lines = [proxied(router, host) for host in ["192.0.2.1"] + ["192.0.2.66"] * 3]
    assert all("NOAUTH" in str(line.say("PING")) for line in lines)
    assert proxied(router, "192.0.2.2").say("AUTH", "secret") == lines[0].say("AUTH", "secret") == b"OK"
    assert until_closed(lines[1].socket) == b""


def test_a_full_router_refuses_over_tls(authority, start):
    router = start("--clients-max=1", "--proxy-from=127.0.0.1")
    first = Line(router)
    assert first.say("PING") == b"PONG"
    context = ssl.create_default_context(cafile=authority.certificate)
    # More than the router keeps at once. The first sends no command.
    for number in range(20):
        plain = proxied(router, "192.0.2.1").socket if number % 2 else router.raw()
        with context.wrap_socket(plain, server_hostname="localhost") as connection:
            if number:
                connection.sendall(b"PING\r\n")
            assert until_closed(connection) == b"-ERR max number of clients reached\r\n"
    silent = [router.raw() for _ in range(40)]
    assert all(b"max number of clients" in until_closed(one) for one in silent)


def test_overload_does_not_reveal_the_right_password(start):
    router = start("--auth-password=secret")
    application = Line(router, "default", "secret")
    connections = [router.raw() for _ in range(700)]
    assert "NOAUTH" in str(Line(router).say("PING"))
    began = time.monotonic()
    for number, connection in enumerate(connections):
        connection.sendall(encode("AUTH", "secret" if number == 690 else f"guess {number}"))
    # A slot becomes free now and then, so single attempts may be queued instead.
    answered = select.poll()
    for connection in connections[680:]:
        answered.register(connection, select.POLLIN)
    descriptor, _ = answered.poll(10_000)[0]
    assert time.monotonic() - began >= 0.9
    assert until_closed(next(one for one in connections if one.fileno() == descriptor)).startswith(b"-TRYAGAIN")
    assert application.say("PING") == b"PONG"


def test_slow_requests_do_not_fill_an_admin_port(start):
    router = start()

    def begin(source):
        connection = socket.create_connection(("127.0.0.1", router.admin), 10, (source, 0))
        connection.sendall(b"GET /livez HTTP/1.0\r\nX-Slow: x")
        return connection

    elsewhere = begin("127.0.0.2")
    slow = [begin("127.0.0.1") for _ in range(600)]
    slow[-1].sendall(b"\r\n\r\n")
    answered = select.poll()
    answered.register(slow[-1], select.POLLIN)
    deadline = time.monotonic() + 10
    while not answered.poll(200):
        assert time.monotonic() < deadline
        for connection in [elsewhere, *slow[:-1]]:
            with suppress(OSError):
                connection.sendall(b"x")
    elsewhere.sendall(b"\r\n\r\n")
    assert b"200 OK" in until_closed(slow[-1]) and b"200 OK" in until_closed(elsewhere)


def test_a_certificate_expires_in_the_middle_of_a_pipeline(authority, start, tmp_path):
    router = start(users=[ANNA])
    certificate, key = authority.issue("user/anna")
    (tmp_path / "index").touch()
    (tmp_path / "ca.conf").write_text(
        f"[ca]\ndefault_ca=own\n[own]\ndatabase={tmp_path}/index\nserial={tmp_path}/serial\ndefault_md=sha256\npolicy=any\n"
        "[any]\norganizationName=optional\norganizationalUnitName=optional\n")
    end = int(time.time()) + 4
    openssl("ca", "-batch", "-notext", "-config", tmp_path / "ca.conf", "-rand_serial", "-outdir", tmp_path,
            "-cert", authority.certificate, "-keyfile", authority.directory / "ca.key", "-in", key.with_suffix(".csr"),
            "-extfile", key.with_suffix(".names"), "-enddate", time.strftime("%y%m%d%H%M%SZ", time.gmtime(end)),
            "-out", certificate)
    connection = with_certificate(router, authority, (certificate, key))
    connection.sendall(b"GET ")
    while time.time() < end + 15:
        try:
            connection.sendall(b"app:1\r\nGET ")
            if connection.recv(100) != b"$-1\r\n":
                break
        except OSError:
            break
        time.sleep(0.02)
    assert end <= time.time() < end + 15


def test_an_http_request_is_not_executed(start):
    router = start()
    for head in (b"POST / HTTP/1.0\r\n", b"PUT / HTTP/1.1\r\nhost: localhost\r\n"):
        with router.raw() as connection:
            connection.sendall(head + b"\r\nSET k v\r\nQUIT\r\n")
            until_closed(connection)
        assert router.redis().get("k") is None


def test_patterns_are_limited_in_every_command(start):
    line = Line(start())
    name = b"a" * 20_000
    assert line.say("SET", name, 1) == b"OK"
    for words in ("KEYS", "SCAN 0 MATCH", "HSCAN orders 0 MATCH", "HSCAN small:1 0 MATCH", "CONFIG GET",
                  "COMMAND LIST FILTERBY PATTERN"):
        assert str(line.say(*words.split(), "*" + "a" * 255 + "b*")).startswith("TOOLARGE a pattern"), words
    assert str(line.say("CONFIG", "GET", *["*a*"] * 5_000)).startswith("TOOLARGE")
    assert line.say("KEYS", "*" + "a" * 5_000 + "b") == []
    assert line.say("KEYS", "*" + "a" * 5_000) == line.say("KEYS", "*" + "?" * 255 + "*") == [name]


def test_the_right_password_waits_behind_guesses(start):
    router = start(users=[ANNA])
    Line(router, "anna", "right")
    with socket.create_connection(("127.0.0.1", router.port), 10, ("127.0.0.2", 0)) as connection:
        stream = connection.makefile("rb")
        for number in range(4):
            began = time.monotonic()
            connection.sendall(encode("AUTH", "anna", f"guess {number}"))
            assert stream.readline().startswith(b"-WRONGPASS")
        connection.sendall(encode("AUTH", "anna", "right"))
        assert stream.readline() == b"+OK\r\n"
        assert time.monotonic() - began >= 0.79


def test_scan_cursors_point_only_at_readable_names(start):
    readable = {"none": [], "prefixes": ["b:1x", "b:2", "q:1x", "q:2"], "suffix": ["b:1x", "q:1x"]}
    router = start(users=[User("none", "x"), User("prefixes", "x", {"b:*": READ, "q:*": ALL}),
                          User("suffix", "x", {"*x": READ})])
    everybody = router.redis(decode_responses=True)
    for name in readable["prefixes"] + [f"{prefix}:{number}" for prefix in ("a", "pin", "z") for number in range(20)]:
        everybody.set(name, 1)
    for user, expected in readable.items():
        client = router.redis(username=user, password="x", decode_responses=True)
        cursor, found = client.scan(0, count=1)
        while cursor:
            assert cursor >= 10**13, "valid at every router"
            assert everybody.scan(cursor, count=1)[1][0] in expected
            cursor, page = client.scan(cursor, count=1)
            found += page
        assert found == expected


def test_keys_and_names_can_be_kept_out_of_diagnostics(fake, start):
    router = start("--log-redact-keys", "--metrics-names=false", "--slow-request=1ms")

    def slowly(operation):
        time.sleep(0.01)
        return fake.apply(operation)

    for node in fake.nodes:
        node.behave = slowly
    line = Line(router)
    assert line.say("SET", "session:TOKEN", 1) == b"OK" and line.say("HSET", "orders", "TOKEN", 1) == b"1"
    wait_for(lambda: "orders" in router.get("/debug/who")[1], what="the table's usage")
    for text in (str(line.say("SLOWLOG", "GET")), router.get("/debug/slow")[1]):
        assert "(redacted)" in text and "TOKEN" not in text
    assert "slow_request" in router.log.read_text() and "TOKEN" not in router.log.read_text()
    assert "orders" not in router.get("/metrics")[1]
