"""Clients of a router: who they are by password, certificate or neither, what they may do, and over which connections."""

import itertools
import json
import random
import re
import shutil
import ssl
import subprocess
import time
from functools import partial

import pytest
import redis
from conftest import free_port, wait_for
from fake_cluster import INVALID, NAMES, FakeCluster, response
from fake_security import (
    ALL,
    CREATE,
    DROP,
    READ,
    REQUIRE,
    VIEWER,
    WRITE,
    Authority,
    Security,
    User,
)
from redis.backoff import NoBackoff
from redis.retry import Retry
from test_balancer import HAPROXY, PAGE
from test_redis_protocol import FORMS, NEWER_FORMS, REFUSED, forms, read_reply
from test_router import Router, encode, read_until

pytestmark = pytest.mark.skipif(shutil.which("openssl") is None, reason="no openssl to make certificates with")
ANNA = User("anna", "right", {"app:*": READ | WRITE, "orders": READ}, VIEWER)
DENIED = "No permissions to access a key"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
def fake():
    cluster = FakeCluster(tables=[NAMES, "orders"])
    yield cluster
    cluster.close()


@pytest.fixture
def security(fake, tmp_path, authority):
    directory = tmp_path / "security"
    directory.mkdir()
    return Security(fake, directory, authority)


@pytest.fixture
def start(security, tmp_path):
    """Starts the router of the test."""
    started = []

    def start(*flags, **options):
        started.append(security.start(tmp_path / "router.log", *flags, **options))
        return started[-1]

    yield start
    for router in started:
        assert router.stop() == 0, router.log.read_text()


def refusals(router, reason):
    return router.metric(f'kvrouter_access_refused_total{{reason="{reason}"}}')


def user(client):
    return client.execute_command("ACL", "WHOAMI")


def said(call):
    """The error of a call; nothing when it succeeds."""
    try:
        call()
    except redis.RedisError as error:
        return str(error)
    return ""


class Line:
    """A connection without a library, which would change some commands and answers."""

    def __init__(self, router, name=None, password=None):
        self.socket = router.raw()
        self.stream = self.socket.makefile("rb")
        if name:
            assert self.say("AUTH", name, password) == b"OK"

    def say(self, *words):
        self.socket.sendall(encode(*words))
        return read_reply(self.stream)


# Rights

FLAGS = {b"access": READ, b"update": WRITE, b"insert": CREATE, b"delete": DROP}


def test_every_command_wants_what_the_table_says(fake, start):
    """For each right a user who lacks just that: refused is what wants it, and nothing else."""
    lacking = {"dropper": DROP, "creator": CREATE, "writer": WRITE, "reader": READ}
    router = start(users=[User(name, "x", {"*": ALL & ~right}) for name, right in lacking.items()])
    for node in fake.nodes:
        node.behave = lambda operation: response(operation.token, INVALID, payload=b"not done here")
    everybody = Line(router)
    lines = {name: Line(router, name, "x") for name in lacking}
    sequencer = "-".join(["0" * 16, "0" * 8, "0" * 8])
    names = {"T": "orders", "T2": "new", "K": "a", "K2": "b", "K3": "c", "S": sequencer}
    seen = 0
    # What DEL wants depends on what is there: see below.
    for form in sorted({*forms(FORMS), *forms(REFUSED)} - {"DEL T2 T2", "UNLINK T2"}):
        words = [names.get(word, word) for word in form.split()]
        keys = everybody.say("COMMAND", "GETKEYSANDFLAGS", *words)
        if isinstance(keys, redis.ResponseError):
            continue
        wanted = 0
        for _, flags in keys:
            for flag in flags:
                wanted |= FLAGS.get(flag, 0)
        assert wanted, form
        for name, right in lacking.items():
            reply = lines[name].say(*words)
            is_refused = isinstance(reply, redis.ResponseError) and str(reply).startswith("NOPERM ")
            assert is_refused == bool(wanted & right), (form, name, reply)
            seen += is_refused
    assert seen > 200
    wait_for(lambda: refusals(router, "rights") == seen, what="the refusals in the metrics")


#: What the manual requires on the first key or channel, and on the others. Commands that are not listed only read.
NEWER_RIGHTS = {name: rights for rights, names in {
    (WRITE, WRITE): "LPUSH RPUSH LPUSHX RPUSHX LSET LINSERT LREM LTRIM SADD SREM ZADD ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE "
                    "ZREMRANGEBYLEX XADD XDEL XTRIM XSETID XGROUP XACK KV.XRESTORE PUBLISH SPUBLISH",
    (READ | WRITE, READ | WRITE): "LPOP RPOP LMPOP BLPOP BRPOP BLMPOP SPOP ZINCRBY ZPOPMIN ZPOPMAX ZMPOP BZPOPMIN BZPOPMAX BZMPOP "
                                  "XREADGROUP XCLAIM XAUTOCLAIM SETBIT BITFIELD EVAL EVALSHA",
    (READ | WRITE, WRITE): "LMOVE BLMOVE RPOPLPUSH BRPOPLPUSH SMOVE",
    (WRITE, READ): "SUNIONSTORE SINTERSTORE SDIFFSTORE ZUNIONSTORE ZINTERSTORE ZDIFFSTORE ZRANGESTORE BITOP",
    (READ, WRITE): "SORT KV.SALVAGE",
    (0, 0): "UNSUBSCRIBE",
}.items() for name in names.split()}


def test_newer_commands_check_each_key(start):
    """Each key in turn gets every combination of rights, while the others have exactly what they need. Allowed commands are
    only queued, because the scripted nodes cannot run them."""
    keys = {0: "none", READ: "read", WRITE: "write", READ | WRITE: "both"}
    router = start(users=[User("carl", "x", {key: rights for rights, key in keys.items() if rights})])
    line = Line(router, "carl", "x")
    for form in forms(NEWER_FORMS):
        words = form.split()
        first, others = NEWER_RIGHTS.get(words[0], (READ, READ))
        places = [place for place, word in enumerate(words) if ":" in word]
        wanted = {place: first if place == places[0] else others for place in places}
        for varied, given in itertools.product(places, keys):
            granted = wanted | {varied: given}
            is_denied = bool(wanted[varied] & ~given)
            # A command that must be refused is sent as it is.
            assert is_denied or line.say("MULTI") == b"OK"
            reply = str(line.say(*(keys[granted[place]] if place in granted else word for place, word in enumerate(words))))
            assert reply.startswith("NOPERM ") == is_denied, (form, varied, keys[given], reply)
            assert is_denied or "QUEUED" in reply or "not allowed within a transaction" in reply, (form, reply)
            assert is_denied or line.say("DISCARD") == b"OK"
    assert str(line.say("SCRIPT", "FLUSH")).startswith("NOPERM ")


def test_a_user_sees_its_own_names_only(fake, start):
    router = start(users=[ANNA, User("bert", "right", {"x*": READ})])
    everybody = router.redis()
    keys = [f"app:{number:03}" for number in range(120)]
    for key in [*keys, "ap", "apq", *(f"other:{number}" for number in range(400))]:
        everybody.set(key, "v")
    fake.add_table("secret")
    for name in ("orders", "secret"):
        fake.claim(name, fake.tables[name][0])
    fake.publish()
    client = router.redis(username="anna", password="right", decode_responses=True)
    expected = sorted([*keys, "orders"])
    assert client.execute_command("KV.TABLES") == ["orders"]
    assert client.keys() == expected and sorted(client.scan_iter(count=7)) == expected
    assert client.keys("app:00*") == keys[:10] and client.keys("other*") == []
    assert client.dbsize() == len(expected)
    assert {client.randomkey() for _ in range(20)} <= set(expected)
    assert [name for name in client.info("keyspace") if name.startswith("table_")] == ["table_orders"]
    nobody = router.redis(username="bert", password="right")
    assert nobody.keys() == list(nobody.scan_iter()) == [] and nobody.dbsize() == 0
    assert nobody.randomkey() is None


def test_tables_are_made_and_dropped_by_who_may(start):
    router = start(users=[
        User("maker", "x", {"*": READ | WRITE | CREATE}), User("writer", "x", {"*": READ | WRITE})])
    maker, writer = (router.redis(username=name, password="x") for name in ("maker", "writer"))
    assert said(lambda: writer.execute_command("KV.CREATE", "made")).startswith(f"{DENIED}: 'made' requires create")
    # A hash is none.
    assert writer.hset("made", "k", "v") == 1 and writer.delete("made") == 1
    assert maker.execute_command("KV.CREATE", "made") and maker.hset("made", "k", "v") == 1
    wait_for(lambda: writer.hget("made", "k") == b"v", what="the table")
    assert DENIED in said(lambda: maker.delete("a", "made")) and DENIED in said(lambda: writer.unlink("made"))
    assert writer.hget("made", "k") == b"v" and writer.delete("a") == 0


def test_a_new_table_names_only_a_partner_that_its_creator_may_write(start):
    router = start(users=[User("maker", "x", {"index": READ | WRITE | CREATE, "orders": READ})])
    maker = router.redis(username="maker", password="x")
    for partner in ("orders", "missing"):
        reply = said(lambda partner=partner: maker.execute_command("KV.CREATE", "index", "WITH", partner))
        assert reply.startswith(f"{DENIED}: '{partner}' requires write")


def test_exec_asks_again(security, start):
    router = start(users=[ANNA])
    line = Line(router, "anna", "right")
    assert line.say("MULTI") == b"OK" and str(line.say("SET", "other", "1")).startswith("NOPERM ")
    assert str(line.say("EXEC")).startswith("EXECABORT ")
    assert line.say("MULTI") == b"OK"
    assert line.say("SET", "app:1", "1") == line.say("SET", "app:2", "2") == b"QUEUED"
    security.tell(users=[User("anna", "right", {"app:1": READ | WRITE})])
    everybody = router.redis(decode_responses=True)
    wait_for(lambda: "%RW~app:1 " in everybody.acl_list()[0], what="the new rights")
    first, second = line.say("EXEC")
    assert first == b"OK" and str(second).startswith("NOPERM ")
    assert line.say("GET", "app:1") == b"1" and everybody.get("app:2") is None


def is_out(client, why=""):
    """Whether it is refused when it comes again, for that reason."""
    try:
        client.get("b")
    except redis.AuthenticationError as error:
        return why in str(error)
    except redis.ConnectionError:
        return False
    return False


@pytest.mark.timing
def test_changes_hold_within_a_second(security, start):
    bert = User("bert", "right", {"*": ALL})
    router = start(users=[ANNA, bert])
    clients = {name: router.redis(username=name, password="right") for name in ("anna", "bert")}
    assert clients["anna"].set("app:1", "1") and clients["bert"].set("b", "1")
    security.tell(users=[User("anna", "right", {"app:*": READ}), bert])
    wait_for(lambda: DENIED in said(lambda: clients["anna"].set("app:1", "2")), 1, "fewer rights")
    assert clients["anna"].get("app:1") == b"1" and clients["bert"].set("b", "2")

    # Whoever is gone or switched off is served no more, and can log in no more.
    security.tell(users=[bert])
    wait_for(partial(is_out, clients["anna"]), 1, "the end of who is gone")
    security.tell(users=[User("bert", "right", {"*": ALL}, is_enabled=False)])
    wait_for(partial(is_out, clients["bert"]), 1, "the end of who is switched off")
    everybody = router.redis()
    assert everybody.set("b", "3")
    security.tell(mode=REQUIRE)
    wait_for(lambda: "TLS only" in said(lambda: everybody.get("b")), 1, "closed doors")


@pytest.mark.parametrize("protocol", [2, 3])
def test_acl_has_the_forms_of_redis(start, protocol):
    router = start(users=[ANNA, User("bert", "right", {"*": READ | CREATE})])
    anna, bert = (router.redis(username=name, password="right", protocol=protocol, decode_responses=True)
                  for name in ("anna", "bert"))
    assert anna.acl_whoami() == "anna" and anna.acl_users() == ["anna", "bert", "default"]
    assert anna.acl_list()[0] == "user anna on #(hidden) %RW~app:* %R~orders resetchannels +@all"
    found = anna.acl_getuser("anna")
    assert found["keys"] == ["%RW~app:*", "%R~orders"] and found["categories"] == ["+@all"]
    assert found["flags"] == ["on"] and found["passwords"] == ["(hidden)"]
    assert anna.acl_getuser("nobody") is None
    assert set(anna.acl_getuser("default")["flags"]) == {"on", "nopass"}
    assert "write" in anna.acl_cat() and "hset" in anna.acl_cat("write")
    assert "kvctl user" in said(lambda: anna.acl_setuser("x"))
    # Who has no role knows itself alone.
    assert bert.acl_users() == ["bert"] and bert.acl_getuser("bert")["keys"] == ["%RC~*"]
    for call in (lambda: bert.acl_getuser("anna"), bert.slowlog_get):
        assert said(call).startswith("User bert has no permissions to run the")
    assert {client["user"] for client in bert.client_list()} == {"bert"}
    assert {"anna", "bert"} <= {client["user"] for client in anna.client_list()}
    # A viewer ends its own connections only.
    assert anna.execute_command("CLIENT", "KILL", "USER", "bert") == 0 and bert.ping()


# Passwords

def test_the_setting_is_the_password_of_default(security, start):
    router = start("--auth-password=own", users=[ANNA])
    assert user(router.redis(password="own")) == b"default"
    assert user(router.redis(username="anna", password="right")) == b"anna"
    with pytest.raises(redis.AuthenticationError):
        router.redis().ping()
    # Until the cluster has a user of that name.
    security.tell(users=[ANNA, User("default", "new", {"*": READ})])
    wait_for(lambda: user(router.redis(password="new")) == b"default", 5, "the new password")
    with pytest.raises(redis.AuthenticationError):
        router.redis(password="own").ping()
    assert DENIED in said(lambda: router.redis(password="new").set("a", "1"))


@pytest.mark.extended
@pytest.mark.timing
def test_guesses_wait_and_nobody_else_does(start):
    router = start(users=[ANNA, User("bert", "right", {"*": ALL})])
    known = router.redis(username="anna", password="right")
    assert known.get("app:1") is None

    def took(**credentials):
        begun = time.monotonic()
        said(router.redis(**credentials).ping)
        return time.monotonic() - begun

    # Until the wait is far longer than a busy machine takes to check a password.
    times = [took(username="anna", password=f"guess {number}") for number in range(6)]
    assert times[4] > 0.8 and times[5] > 1.6 > times[0], times
    # As long as for a user that does not exist.
    assert sum(took(username="nobody", password=f"guess {number}") for number in range(5)) > 1.5
    assert took(username="anna", password="right") < 0.5 and took(username="bert", password="right") < 1.6
    assert known.get("app:1") is None
    wait_for(lambda: refusals(router, "password") == 11, what="the refusals in the metrics")


# Connections

def tls(authority, router, **options):
    return redis.Redis(host="localhost", port=router.port, ssl=True, ssl_ca_certs=str(authority.certificate),
                       socket_timeout=10, retry=Retry(NoBackoff(), 0), **options)


def with_certificate(authority, identity):
    certificate, key = authority.issue(identity)
    return {"ssl_certfile": str(certificate), "ssl_keyfile": str(key)}


def test_both_forms_on_one_port(authority, start):
    router = start(users=[ANNA])
    client = tls(authority, router)
    value = b"v" * 1_000_000
    assert client.set("a", value) and router.redis().get("a") == value and client.get("a") == value
    pipeline = client.pipeline(transaction=False)
    for number in range(2_000):
        pipeline.set(f"k{number}", number)
    assert pipeline.execute() == [True] * 2_000
    assert user(tls(authority, router, username="anna", password="right")) == b"anna"
    said = subprocess.run(
        ["redis-cli", "--tls", "--cacert", authority.certificate, "-h", "localhost", "-p", str(router.port),
         "--user", "anna", "--pass", "right", "--no-auth-warning", "ACL", "WHOAMI"],
        capture_output=True, text=True, timeout=20, check=False)
    assert said.stdout == "anna\n", said
    wait_for(lambda: router.metric("kvrouter_handshakes_total") == 3, what="the handshakes in the metrics")


def test_either_side_may_renew_its_key(authority, start):
    router = start()
    command = ["timeout", "30", "openssl", "s_client", "-connect", f"localhost:{router.port}", "-CAfile",
               authority.certificate]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as client:
        # Alone on a line, K asks for new keys in both directions, and k for one.
        for line in (b"PING", b"K", b"PING", b"k", b"PING"):
            client.stdin.write(line + b"\n")
            client.stdin.flush()
            if line == b"PING":
                assert b"+PONG\r\n" in iter(client.stdout.readline, b"")
            else:
                time.sleep(0.2)
        client.stdin.close()


@pytest.mark.parametrize("flags", [
    "-ciphersuites TLS_AES_128_GCM_SHA256", "-ciphersuites TLS_AES_256_GCM_SHA384", "-ciphersuites TLS_CHACHA20_POLY1305_SHA256",
    "-record_padding 4096", "-maxfraglen 512", "-max_send_frag 512", "-no_middlebox"])
def test_records_are_those_of_openssl(authority, start, flags):
    router = start()
    text = random.Random(1).randbytes(100_000)
    done = subprocess.run(
        ["openssl", "s_client", "-quiet", "-connect", f"localhost:{router.port}", "-CAfile", authority.certificate, *flags.split()],
        input=encode("ECHO", text) + encode("QUIT"), capture_output=True, timeout=30, check=False)
    assert done.stdout == b"$100000\r\n" + text + b"\r\n+OK\r\n"
    assert done.returncode == 0 and b"error" not in done.stderr, done.stderr


def test_certificates_log_in_until_they_are_void(authority, security, start):
    router = start(users=[ANNA, User("bert", rules={"*": ALL})])
    anna = tls(authority, router, **with_certificate(authority, "user/anna"))
    bert = tls(authority, router, **with_certificate(authority, "user/bert"))
    assert user(anna) == b"anna" and user(bert) == b"bert" and bert.set("b", "1")
    assert DENIED in said(lambda: anna.set("b", "2"))
    # One without a password has none that is right.
    with pytest.raises(redis.AuthenticationError):
        router.redis(username="bert", password="x").ping()
    # Daemons are no clients, and strangers nobody.
    assert user(tls(authority, router, **with_certificate(authority, "node/node-1"))) == b"default"
    carl = tls(authority, router, **with_certificate(authority, "user/carl"))
    assert is_out(carl, "no such user")
    security.tell(revoked=["user/bert"])
    wait_for(partial(is_out, bert, "revoked"), 2, "the end of what was revoked")
    assert user(anna) == b"anna"
    wait_for(lambda: refusals(router, "certificate") >= 2, what="the refusals in the metrics")


def test_another_authority_is_refused(authority, start, tmp_path):
    router = start()
    (tmp_path / "other").mkdir()
    other = Authority(tmp_path / "other")
    with pytest.raises(redis.ConnectionError):
        tls(other, router).ping()
    with pytest.raises(redis.ConnectionError):
        tls(authority, router, **with_certificate(other, "user/anna")).ping()
    wait_for(lambda: refusals(router, "handshake") == 2, what="the refusals in the metrics")
    assert tls(authority, router).ping()


def test_a_router_may_want_tls(authority, start):
    router = start("--clients-tls-only")
    plain = router.raw()
    for command in (b"PING", b"AUTH x y", b"HELLO 3"):
        plain.sendall(command + b"\r\n")
        line = read_until(plain, b"\r\n")
        assert line.startswith(b"-NOAUTH ") and b"TLS only" in line
    plain.sendall(b"KV.READY\r\n")
    assert read_until(plain, b"\r\n") == b"+READY\r\n"
    assert tls(authority, router).set("a", "1")
    wait_for(lambda: refusals(router, "plain_text") == 3, what="the refusals in the metrics")


def test_tls_where_there_is_no_certificate(fake, tmp_path):
    router = Router(fake, tmp_path / "router.log")
    client = redis.Redis(port=router.port, ssl=True, ssl_cert_reqs="none", ssl_check_hostname=False,
                         socket_timeout=10, retry=Retry(NoBackoff(), 0))
    with pytest.raises(redis.ConnectionError):
        client.ping()
    assert router.redis().ping() and router.stop() == 0
    assert "this daemon has no certificate yet" in router.log.read_text()


def test_a_proxy_says_for_whom_it_speaks(authority, start):
    router = start("--proxy-from=127.0.0.0/8", "--clients-tls-only", "--security-mode=open")
    header = b"PROXY TCP4 192.0.2.7 10.0.0.1 4711 6379\r\n"
    # It ends TLS for its clients.
    plain = router.raw()
    plain.sendall(header + b"CLIENT INFO\r\n")
    assert b" addr=192.0.2.7:4711 " in read_until(plain, b"\n\r\n")
    # Or it does not, and the header comes before.
    raw = router.raw()
    raw.sendall(header[:9])
    time.sleep(0.05)
    raw.sendall(header[9:])
    context = ssl.create_default_context(cafile=authority.certificate)
    with context.wrap_socket(raw, server_hostname="localhost") as connection:
        connection.sendall(b"CLIENT INFO\r\n")
        assert b" addr=192.0.2.7:4711 " in read_until(connection, b"\n\r\n")
    # One without a header speaks for itself; a wrong one for nobody.
    assert router.redis().client_info()["addr"].startswith("127.0.0.1:")
    wrong = router.raw()
    wrong.sendall(b"PROXY TCP4 nobody\r\nPING\r\n")
    assert wrong.recv(100) == b""


def test_a_local_proxy_does_not_make_its_clients_local(start):
    plain = start("--proxy-from=127.0.0.1").raw()
    plain.sendall(b"PROXY TCP4 192.0.2.7 10.0.0.1 4711 6379\r\nGET a\r\n")
    assert read_until(plain, b"\r\n").startswith(b"-NOAUTH")


def test_without_that_setting_no_proxy_is_believed(start):
    plain = start().raw()
    plain.sendall(b"PROXY TCP4 192.0.2.7 10.0.0.1 4711 6379\r\n")
    assert b"unknown command 'PROXY'" in read_until(plain, b"\r\n")


def test_who_would_be_cut_off_is_told(authority, security, start):
    router = start(users=[ANNA])
    anna = {"username": "anna", "password": "right"}
    for client in (router.redis(**anna), router.redis(), tls(authority, router, **anna)):
        client.get("app:1")
        client.close()
    checked = router.raw()
    checked.sendall(b"KV.READY\r\n")
    assert read_until(checked, b"\r\n") == b"+READY\r\n"

    def unproven():
        clients = json.loads(router.get("/debug/unproven")[1])["clients"]
        assert all(client["lastSeen"] > 1_700_000_000_000 for client in clients)
        return [(client["address"], client["user"]) for client in clients]

    wait_for(lambda: unproven() == [("127.0.0.1", "anna"), ("127.0.0.1", "default")], what="both clients")
    # Once they are cut off, only operators look.
    security.tell(mode=REQUIRE)
    wait_for(lambda: router.get("/debug/unproven")[0] == 401, what="a closed page")


@pytest.mark.skipif(HAPROXY is None, reason="haproxy is not installed (see: make deps)")
@pytest.mark.parametrize("ends_tls", [False, True], ids=["passed-through", "ended-there"])
def test_tls_through_haproxy(authority, start, tmp_path, ends_tls):
    """With the settings of docs/reference/network.md."""
    router = start("--proxy-from=127.0.0.1", "--clients-tls-only", users=[ANNA])
    page = PAGE.read_text()
    [text] = re.findall(r"^```haproxy\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    text = re.sub(r"^ +server router-2 .*\n", "", text, flags=re.MULTILINE)
    port = free_port()
    places = iter([f"127.0.0.1:{port}", f"127.0.0.1:{router.port}"])
    text = re.sub(r"[\d.]*:6379\b", lambda _: next(places), text)
    assert "`default-server send-proxy-v2`" in page and "`ssl crt /etc/haproxy/site.pem`" in page
    text += "    default-server send-proxy-v2\n"
    # It counts for the servers below it.
    [server] = re.findall(r"^ +server .*\n", text, re.MULTILINE)
    text = text.replace(server, "") + server
    if ends_tls:
        certificate, key = authority.issue("router/balancer", ",DNS:localhost")
        (tmp_path / "site.pem").write_text(certificate.read_text() + key.read_text())
        text = re.sub(r"( +bind .*)", rf"\1 ssl crt {tmp_path}/site.pem", text)
    (tmp_path / "page.cfg").write_text("global\n" + text)
    haproxy = subprocess.Popen([HAPROXY, "-db", "-f", tmp_path / "page.cfg"],
                               stderr=(tmp_path / "haproxy.log").open("w"))
    try:
        client = redis.Redis(host="localhost", port=port, ssl=True, ssl_ca_certs=str(authority.certificate),
                             username="anna", password="right", socket_timeout=10)
        wait_for(client.ping, 10, "HAProxy")
        assert client.set("app:1", "1") and user(client) == b"anna"
        # The router knows the client's port, and not HAProxy's.
        connection = client.connection_pool.get_connection()
        connection.send_command("CLIENT", "INFO")
        assert f" addr=127.0.0.1:{connection._sock.getsockname()[1]} ".encode() in connection.read_response()
        client.connection_pool.release(connection)
    finally:
        haproxy.terminate()
        haproxy.wait(10)
