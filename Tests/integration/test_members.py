"""Who takes part in a cluster: daemons join, prove themselves and are sent away, and a cluster closes its doors and
opens them again while clients work."""

import subprocess
import time

import pytest
import redis
from conftest import BINARIES, Cluster, free_port, run, wait_for
from test_metrics import fetch, value
from workload import Counters

pytestmark = pytest.mark.fault
EXIT_REFUSED = 7


class Walled(Cluster):
    """Its clients say who they are once there are credentials."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.credentials = {}

    def redis(self, timeout=10, port=None, **options):
        return super().redis(timeout, port, **self.credentials, **options)

    def do(self, *words, **options):
        result = self.kvctl(*words, **options)
        assert result.returncode == 0, f"{words}: {result.stdout}{result.stderr}"
        return result.stdout

    def give_credentials(self):
        """From now on clients are a user, by TLS."""
        self.do("user", "add", "app", "--allow", "*=all", "--password-file", "-", input="open sesame\n")
        self.credentials = {"username": "app", "password": "open sesame", "ssl": True,
                            "ssl_ca_certs": str(self.directory / "authority.pem")}
        self.learn_authority()

    def learn_authority(self):
        (self.directory / "authority.pem").write_text(self.do("certs", "ca"))

    def stranger(self):
        """A client that proves nothing."""
        return Cluster.redis(self)


def running(cluster, start):
    try:
        start()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.fixture(params=["new", "upgraded"])
def unlocked(request, tmp_path):
    """A cluster that never heard of certificates."""
    cluster = Walled(tmp_path / "cluster", *["--open"] * (request.param == "new"))
    if request.param == "new":
        yield from running(cluster, cluster.up)
    else:
        released = request.getfixturevalue("first_release")
        yield from running(cluster, lambda: cluster.up_after(released))


@pytest.fixture
def closed(tmp_path):
    cluster = Walled(tmp_path / "cluster", "--secure", "--routers", "2")
    yield from running(cluster, cluster.up)


@pytest.mark.extended_cases("new", "upgraded")
def test_doors_close_and_open_while_clients_work(unlocked):
    cluster = unlocked
    if "--open" not in cluster.flags:
        wait_for(lambda: cluster.kvctl("upgrade", "finalize", "--yes").returncode == 0, what="the next level")
    cluster.wait_until_risen()
    assert cluster.json("security", "status")["mode"] == "open"
    cluster.redis().execute_command("KV.CREATE", "plain")
    with Counters(cluster, "plain") as clients:
        clients.wait_for_progress()
        cluster.do("security", "accept")
        clients.wait_for_progress()
    clients.check()
    certificates = {(one["kind"], one["name"]) for one in cluster.json("certs", "list")["certificates"]
                    if one["state"] in ("good", "own")}
    assert {(name.partition("-")[0], name) for name in cluster.daemons} <= certificates

    def unproven():
        return {one["name"] for one in cluster.json("security", "require", "--dry-run")["strangers"]}
    wait_for(lambda: not unproven() & set(cluster.daemons), what="daemons that are no strangers any more")

    cluster.give_credentials()
    controllers = cluster.info["controllers"][0]["rpc"]
    cluster.redis().execute_command("KV.CREATE", "proven")
    with Counters(cluster, "proven") as clients:
        clients.wait_for_progress()
        cluster.do("security", "require", "--yes")
        clients.wait_for_progress()
        with pytest.raises(redis.RedisError, match="TLS"):
            cluster.stranger().hget("plain", "client-0")
        out = run("kvctl", "status", "--controllers", controllers)
        assert out.returncode != 0 and "kvctl user login" in out.stderr, out
        # A daemon that is started anew is in again, and so is kvctl: by the files of a controller.
        cluster.do("playground", "stop", "node-2")
        cluster.start("node-2")
        cluster.wait_until_caught_up()
        clients.wait_for_progress()
        cluster.do("security", "accept")
        wait_for(lambda: cluster.stranger().hget("plain", "client-0"), 5, "an open door")
        clients.wait_for_progress()
        cluster.do("security", "disable", "--yes")
        clients.wait_for_progress()
        wait_for(lambda: run("kvctl", "status", "--controllers", controllers).returncode == 0, what="a healthy cluster")
    clients.check()
    # It is what all of them know when nobody is there to tell them.
    cluster.down()
    cluster.up()
    cluster.wait_until_healthy()
    assert cluster.json("security", "status")["mode"] == "open"
    clients.check()


@pytest.mark.extended
def test_another_authority_takes_over_while_clients_work(closed):
    closed.wait_until_risen()
    closed.give_credentials()
    before = closed.json("security", "status")["authorities"]
    closed.redis().execute_command("KV.CREATE", "table", "IFMISSING")
    with Counters(closed, "table") as clients:
        clients.wait_for_progress()
        closed.do("certs", "rotate", "--new-root-secret")
        after = wait_for(
            lambda: [one for one in [closed.json("security", "status")["authorities"]]
                     if len(one) == 1 and one != before], 180, "the end of the authority before")[0]
        clients.wait_for_progress()
    assert after[0]["fingerprint"] != before[0]["fingerprint"]
    closed.learn_authority()
    clients.check()
    closed.wait_until_healthy()


@pytest.mark.extended
def test_clients_that_were_given_the_next_authority_go_on_connecting(closed):
    closed.wait_until_risen()
    closed.give_credentials()
    (closed.directory / "both.pem").write_text(closed.do("certs", "ca", "--next"))

    def connects(file):
        try:
            return redis.Redis(port=closed.resp_port, **closed.credentials | {"ssl_ca_certs": str(closed.directory / file)}).ping()
        except redis.ConnectionError:
            return False

    wait_for(lambda: connects("both.pem"), what="the user at the router")
    closed.do("certs", "rotate")
    wait_for(lambda: time.sleep(1) or not connects("authority.pem"), 120, "the router's next certificate")
    assert connects("both.pem")


def test_a_playground_can_be_closed_from_the_start(closed):
    with pytest.raises(redis.RedisError, match="TLS"):
        closed.stranger().ping()
    identity = closed.info["identity"]
    closed.credentials = {"ssl": True, "ssl_ca_certs": f"{identity}/certificate.pem",
                          "ssl_certfile": f"{identity}/certificate.pem", "ssl_keyfile": f"{identity}/key.pem"}
    assert closed.redis().execute_command("ACL", "WHOAMI") == b"admin"
    closed.redis().execute_command("KV.CREATE", "table", "IFMISSING")
    assert closed.redis().hset("table", "k", "v") == 1
    assert closed.do("record", "get", "table", "k") == "v\n"
    closed.wait_until_healthy()
    again = closed.kvctl("playground", "up", "--detach", "--open")
    assert again.returncode == EXIT_REFUSED and "--open" in again.stderr, again
    closed.down()
    closed.up()
    assert closed.redis().hget("table", "k") == b"v"
    closed.wait_until_risen()
    closed.do("table", "create", "made")
    made = closed.json("audit", "list")["commands"][-1]
    assert (made["verb"], made["proven"]) == ("table.create", "user admin"), made


# Joining

class Newcomer:
    """A node that the playground does not know."""

    def __init__(self, cluster, directory, name="node-9"):
        directory.mkdir()
        self.token = directory / "join.token"
        address, admin = (f"127.0.0.1:{free_port()}" for _ in range(2))
        self.daemon = {"admin": admin}
        controllers = ",".join(one["rpc"] for one in cluster.info["controllers"])
        self.command = [BINARIES / "kvnode", f"--name={name}", f"--data={directory / 'data'}", "--spare=true",
                        f"--listen-rpc={address}", f"--listen-admin={admin}", f"--controllers={controllers}",
                        f"--join-token={self.token}"]

    def __enter__(self):
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        return self

    def __exit__(self, *_):
        self.process.terminate()
        assert self.process.wait(30) == 0

    def wait_until_ready(self):
        wait_for(lambda: self.problem() is None, what="the admission")

    def wait_for_problem(self, text):
        wait_for(lambda: text in (self.problem() or ""), what=f"'{text}'")

    def problem(self):
        """None when it is ready."""
        try:
            status, _, page = fetch(self.daemon, "/readyz")
        except OSError as error:
            return str(error)
        return None if status == 200 else page.decode()


def test_a_node_joins_by_a_token_and_is_sent_away(closed, tmp_path):
    closed.wait_until_risen()

    def make_token():
        return closed.do("join-token", "create", "--role", "node", "--name", "node-9")

    newcomer, thief = Newcomer(closed, tmp_path / "new"), Newcomer(closed, tmp_path / "thief")
    with newcomer:
        newcomer.wait_for_problem("waiting to join the cluster: join.token: there is no file")
        newcomer.token.write_text(make_token())
        newcomer.wait_until_ready()
        nodes = {node["name"]: node["state"] for node in closed.json("node", "list")["nodes"]}
        assert nodes["node-9"] == "spare", nodes
    # It has its certificate; the token stays where it is.
    with newcomer:
        newcomer.wait_until_ready()
        thief.token.write_text(newcomer.token.read_text())
        with thief:
            thief.wait_for_problem("the join token was used by node node-9")
        closed.do("certs", "revoke", "node", "node-9", "--yes")
        newcomer.wait_for_problem("waiting to join the cluster: the join token was used by node node-9")
        states = {one["name"]: one["state"] for one in closed.json("certs", "list")["certificates"]}
        assert states["node-9"] == "revoked", states
        [lost] = wait_for(lambda: [one for one in closed.json("doctor")["findings"] if one["code"] == "RK020"],
                          what="the node's silence")
        assert lost["text"].endswith(": its certificates were revoked"), lost
        assert "kvctl join-token create --role node --name node-9; if not: kvctl node remove node-9" in lost["advice"], lost
    newcomer.token.write_text(make_token())
    with newcomer:
        newcomer.wait_until_ready()


def test_a_node_without_a_token_says_what_it_lacks(closed, tmp_path):
    newcomer = Newcomer(closed, tmp_path / "new")
    newcomer.command.remove(f"--join-token={newcomer.token}")
    with newcomer:
        newcomer.wait_for_problem("give node-9 a token in join.token")


@pytest.mark.extended
def test_who_was_sent_away_stays_out_without_controllers(closed):
    """Every daemon remembers it."""
    closed.wait_until_risen()
    closed.give_credentials()
    ports = [int(router["resp"].rpartition(":")[2]) for router in closed.info["routers"]]
    closed.redis().execute_command("KV.CREATE", "table", "IFMISSING")
    for port in ports:
        assert closed.redis(port=port).hset("table", f"by-{port}", "v") == 1

    def refusals():
        try:
            # The admin port of a starting node answers before this metric is registered.
            return value(closed.daemons["node-1"], "kv_connections_refused_total", reason="unauthenticated") or 0
        except OSError:
            return 0
    before = refusals()
    closed.do("certs", "revoke", "router", "router-2", "--yes")
    wait_for(lambda: refusals() > before, 5, "the end of its connections")
    closed.kill("controller-1", "node-1")
    closed.kvctl("playground", "start", "node-1", "--timeout", "1s")
    wait_for(lambda: refusals() > 0, what="a refusal after the restart")
    assert wait_for(lambda: closed.redis(port=ports[0]).hget("table", f"by-{ports[1]}"), what="a leader") == b"v"
    with pytest.raises(redis.RedisError):
        closed.redis(port=ports[1]).hget("table", f"by-{ports[0]}")
    closed.start("controller-1")


def test_a_node_without_a_certificate_tells_why_by_tls_too(closed, tmp_path):
    newcomer = Newcomer(closed, tmp_path / "new")
    newcomer.command.remove(f"--join-token={newcomer.token}")
    newcomer.command += ["--admin-tls", "true"]
    ask = ["curl", "-sk", "--max-time", "5", f"https://{newcomer.daemon['admin']}/readyz"]
    with newcomer:
        wait_for(lambda: b"give node-9 a token" in subprocess.run(ask, capture_output=True, check=False).stdout, what="the reason")
