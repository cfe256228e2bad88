"""A cluster with a backup, Prometheus and HAProxy in a lab, and what must hold for it after `kvctl cluster apply`."""

import contextlib
import http.client
import json
import ssl

import pytest
import redis
import yaml
from conftest import REPOSITORY, wait_for
from lab import PASSWORD, USER, Lab
from s3_double import S3Double

THREE = ("db1", "db2", "db3")
FOUR = (*THREE, "db4")
HAPROXY_PORT = 6380
ROOT_SECRET = "/etc/credstore/kvcontrollerd.security.seal"
#: Exit codes of kvctl.
UNREACHABLE, REFUSED = 3, 7


class Deployed(Lab):
    """The topology file is written, but not yet applied. The bucket is on the operator's machine."""

    def __enter__(self):
        with contextlib.ExitStack() as cleanup:
            super().__enter__()
            cleanup.push(super().__exit__)
            with self.network():
                self.bucket = S3Double(host=self.operator.ipv4)
            self._cleanup.callback(self.bucket.close)
            self.bucket.page = 1000
            self.operator.write("s3.credentials", "[default]\n" + "".join(
                f"{name.lower()} = {value}\n" for name, value in self.bucket.environment.items()))
            self.operator.write("backup.key", self.operator.call("kvctl", "backup", "key"))
            self.describe()
            cleanup.pop_all()
        return self

    def describe(self, hosts=THREE, **settings):
        self.write_topology(hosts, extra=f"""\
backup:
  to: {self.bucket.place()}
  credentials: {{file: s3.credentials}}
  key: {{file: backup.key}}
prometheus: db2
haproxy: db1
settings: {json.dumps(settings)}
""")

    def report(self, *flags, code=0):
        """Applies the file."""
        return self.json("cluster", "apply", "--yes", *flags, code=code)

    def processes(self, hosts=THREE):
        return {(host, unit): pid for host in hosts for unit, pid in self[host].daemons().items()}

    def files(self):
        """Changes whenever a file or package is written, even with the same content."""
        return {(host.name, line) for host in self.hosts.values() for line in host.run(
            "find", "/etc/rangekeeper", "/etc/credstore", "/etc/systemd/system", "/var/lib/rangekeeper-deploy",
            "/var/lib/dpkg/status", "!", "-type", "d", "-printf", r"%p %C@\n").stdout.splitlines()}

    @contextlib.contextmanager
    def unchanged(self):
        processes, files = self.processes(self.names), self.files()
        yield
        assert self.processes(self.names) == processes
        assert self.files() == files

    def setting(self, daemon, name):
        """The value that a running daemon uses."""
        page = json.loads(self.kvctl("debug", "page", daemon, "/debug/settings").stdout)
        (setting,) = (setting for setting in page["settings"] if setting["name"] == name)
        assert not setting["needs_restart"], setting
        return setting["value"]

    def http(self, host, port, path, tls=False):
        """Returns the status and the body."""
        options = {"context": ssl.create_default_context(cafile=self.authority())} if tls else {}
        kind = http.client.HTTPSConnection if tls else http.client.HTTPConnection
        with self.network(), contextlib.closing(kind(self[host].ipv4, port, timeout=30, **options)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()

    def prometheus(self, path):
        assert self.is_listening(self["db2"].ipv4, 9090)
        status, body = self.http("db2", 9090, f"/api/v1/{path}")
        assert status == 200, body
        return json.loads(body)["data"]

    def move_leader(self, table, host):
        """Gives a new host a replica of the table, and its leadership. The balancer may be doing the same."""
        node, number = f"node-{host}", self.json("shard", "list", table)["shards"][0]["group"]

        def step():
            (group,) = (group for group in self.json("group", "list")["groups"] if group["id"] == number)
            if group["leader"] == node:
                return True
            if all(replica["node"] != node for replica in group["replicas"]):
                self.kvctl("replace", "--group", number, "--replica", "node-db3", "--with", node, "--wait")
            return self.kvctl("group", "transfer-leader", number, node, "--wait")
        wait_for(step, 120, f"the leader of {table} on {host}")

    def assert_members(self, hosts=THREE):
        def check():
            status = self.json("status")
            assert status["isWhole"], status
            assert {node["name"]: (node["state"], node["zone"]) for node in status["nodes"]} == {
                f"node-{host}": ("up", f"zone-{self[host].number}") for host in hosts}, status["nodes"]
            assert {router["name"]: router["state"] for router in status["routerMembers"]} == {
                f"router-{host}": "up" for host in hosts}, status["routerMembers"]
            assert sum(controller["reachable"] for controller in status["controllers"]) == 3, status["controllers"]
            return True
        wait_for(check, 90, f"a healthy cluster on {hosts}")

    def assert_retired(self, host):
        """Nothing runs, starts at boot or gets traffic there, and the data directory is kept."""
        assert self[host].daemons() == {}
        assert not self.is_listening(self[host].ipv4, 6379)
        assert self[host].sh("find /etc/systemd/system -path '*.wants/kv*'") == ""
        assert any(self[host].path(f"/var/lib/rangekeeper/node-{host}").iterdir())
        assert self[host].ipv4 not in self["db1"].read("/etc/rangekeeper/haproxy.cfg")
        wait_for(lambda: self[host].ipv4 not in self.prometheus("status/config")["yaml"], what="a reload of Prometheus")

    def assert_converged(self):
        with self.unchanged():
            report = self.report()
        assert (report["steps"], report["changed"], report["complete"]) == ([], False, True), report

    def assert_secure(self):
        for host, port in [*((host, 6379) for host in THREE), ("db1", HAPROXY_PORT)]:
            assert self.redis(host, port).set("greeting", host)
            with pytest.raises(redis.AuthenticationError):
                self.redis(host, port, username=None, password=None).get("greeting")
        with self.network(), pytest.raises(redis.RedisError):
            redis.Redis(self["db1"].ipv4, username=USER, password=PASSWORD, retry=None, socket_timeout=30).get("greeting")
        assert self.json("security", "status")["mode"] == "require"
        assert self.http("db1", 7301, "/livez", tls=True)[0] == 200
        assert len({self[host].read(ROOT_SECRET) for host in THREE}) == 1
        for host in THREE:
            assert self[host].sh("find /etc/credstore -type f '(' -perm /077 -o ! -user root ')'") == ""

    def assert_monitored(self, hosts=THREE):
        daemons = [f"controller-{host}" for host in THREE] + [
            f"{role}-{host}" for role in ("node", "router") for host in hosts]

        def check():
            targets = self.prometheus("targets")["activeTargets"]
            health = {target["labels"]["instance"]: target["lastError"] or target["health"] for target in targets}
            assert health.pop("alertmanager", "up") == "up", targets
            assert health == dict.fromkeys(daemons, "up"), health
            return True
        wait_for(check, 90, "scrapes of all daemons")
        shipped = {rule.get("alert") or rule["record"] for kind in ("alerts", "rules")
                   for file in (REPOSITORY / "dashboards/prometheus" / kind).glob("*.yml")
                   for group in yaml.load(file.read_text(), yaml.CSafeLoader)["groups"] for rule in group["rules"]}
        loaded = [rule for group in self.prometheus("rules")["groups"] for rule in group["rules"]]
        assert {rule["name"] for rule in loaded} == shipped
        assert [rule for rule in loaded if rule["health"] == "err"] == []

    def assert_backed_up(self):
        self.kvctl("table", "create", "orders")
        self.kvctl("record", "put", "orders", "first", "paid")
        self.kvctl("backup", "now")
        assert self.json("backup", "status")["isEncrypted"]
        self.kvctl("backup", "verify", "--from", self.bucket.place(), "--credentials", "s3.credentials", "--key", "backup.key")
        self.kvctl("backup", "drill", "orders", "--wait")
