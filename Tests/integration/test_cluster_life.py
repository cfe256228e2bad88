"""One cluster from its installation to its destruction, under load, changed only by `kvctl cluster`."""

import contextlib
import http.server
import os
import signal
import threading
import time

import pytest
from conftest import wait_for
from deployed import ROOT_SECRET, Deployed
from harness.releases import packages_of, require_release
from harness.versions import LATEST, VERSION
from lab_load import Load, Routers
from test_cluster_alerts import Pager
from workload import Inserts

#: The hosts in each phase. The first three run the controllers.
FIRST = ("db1", "db2", "db3")
GROWN = (*FIRST, "db4")
REPAIRED = ("db1", "db2", "db5", "db4")
RESTORED = ("db6", "db7", "db8")
#: The manual states "about 2 s", and `kvctl backup status` fails from about 10 s. Other tests share the CPU.
RECOVERY_POINT_SECONDS = 10


class Site(Deployed):
    def __enter__(self):
        super().__enter__()
        with self.network():
            self.pager = http.server.ThreadingHTTPServer((self.operator.ipv4, 8080), Pager)
        self.pager.received = set()
        threading.Thread(target=self.pager.serve_forever, daemon=True).start()
        self._cleanup.callback(self.pager.server_close)
        self._cleanup.callback(self.pager.shutdown)
        return self

    def describe(self, hosts=FIRST):
        self.write_topology(hosts, controllers=hosts[:3], extra=f"""\
backup:
  to: {self.bucket.place()}
  credentials: {{file: s3.credentials}}
  key: {{file: backup.key}}
prometheus: {hosts[0]}
alertmanager:
  receiver: {{webhook: "http://{self.operator.ipv4}:8080/page"}}
""")

    def cluster(self, verb, *flags):
        return self.json("cluster", verb, "--yes", *flags)

    def assert_healthy(self, hosts):
        def check():
            status = self.json("cluster", "status", "cluster.yaml")
            assert {host["name"]: host["state"] for host in status["hosts"]} == dict.fromkeys(hosts, "up")
            return status["verdict"] == "healthy"
        wait_for(check, 180, f"a healthy cluster on {hosts}")

    def cut_power(self, *hosts):
        """Nothing on the hosts gets to finish its work."""
        for host in hosts:
            os.kill(self[host].pid, signal.SIGKILL)
        for host in hosts:
            self.cut_off(host)

    def versions(self):
        return {daemon["version"].split()[0] for daemon in self.json("upgrade", "status")["daemons"]}


class TimedLoad(Load):
    """Remembers when each write was acknowledged. It has one client, so the times are in the order of the keys."""

    def __init__(self, site, hosts, table):
        super().__init__(site, hosts, table=table, threads=1, pause=0.05)
        self.times = []

    def _work(self, number, client):
        super()._work(number, client)
        self.times += [time.monotonic()] * (len(self.acknowledged) - len(self.times))


@contextlib.contextmanager
def loaded(site, loads, table, hosts=("db1", "db2")):
    with TimedLoad(site, hosts, table) as load:
        yield load
    loads.append(load)


def receive_a_page(site):
    """A real alert, which passes Prometheus' rules and Alertmanager's routes."""
    site.cluster("stop", "--host", "db2,db3", "--allow-downtime")
    wait_for(lambda: any(alert != "KVWatchdog" for _, _, alert in site.pager.received), 300, "a page")
    site.cluster("start")


def add_a_host_and_reboot(site):
    site.describe(GROWN)
    site.apply()
    site.assert_healthy(GROWN)
    before = {site[host].read("/proc/sys/kernel/random/boot_id") for host in GROWN}
    site.cluster("reboot", "--watch", "0")
    site.follow_reboots()
    assert not before & {site[host].read("/proc/sys/kernel/random/boot_id") for host in GROWN}
    site.assert_healthy(GROWN)


def replace_a_dead_host(site):
    site.cut_power("db3")
    site.describe(REPAIRED)
    site.apply("--remove", "hosts")
    site.assert_healthy(REPAIRED)


def upgrade(site, packages):
    assert site.versions() == {f"{LATEST}.0"}
    site.use_packages(packages)
    site.cluster("upgrade", "--watch", "0")
    site.kvctl("upgrade", "finalize", "--yes")
    site.apply()
    assert site.versions() == {VERSION}
    site.assert_healthy(REPAIRED)


def stop_and_start(site):
    site.cluster("stop")
    assert site.processes(REPAIRED) == {}
    site.cluster("start")
    site.assert_healthy(REPAIRED)


def lose_the_site(site):
    """Returns the load that ran into the loss, and the time of the loss."""
    site.operator.write("root.secret", site["db1"].read(ROOT_SECRET))
    load = TimedLoad(site, ("db1", "db2"), "last")
    load.__enter__()
    try:
        time.sleep(2 * RECOVERY_POINT_SECONDS)
        lost_at = time.monotonic()
        site.cut_power(*REPAIRED)
    finally:
        load.__exit__(True)
    return load, lost_at


def restore(site, loads, last, lost_at):
    site.describe(RESTORED)
    site.apply("--restore-from", site.bucket.place(), "--root-secret", "root.secret")
    site.assert_healthy(RESTORED)
    for load in loads:
        load.cluster = Routers(site, RESTORED, 6379)
        Inserts.check(load, least=25)
    stored = site.redis("db6").hgetall(last.table)
    kept = sum(key in stored for key in last.acknowledged)
    assert all(stored.get(key) == b"value of " + key for key in last.acknowledged[:kept]), "the lost writes are not the last ones"
    seconds = lost_at - last.times[kept] if kept < len(last.acknowledged) else 0
    print(f"lost the last {len(last.acknowledged) - kept} writes, from {seconds:.1f} s before the site")
    assert seconds < RECOVERY_POINT_SECONDS


def destroy(site):
    old = {name for name in site.bucket.objects if not name.startswith("prod/restored-")}
    assert old and old != set(site.bucket.objects)
    site.kvctl("cluster", "destroy", "--delete-data", "--delete-backups", "--confirm", "shop")
    assert site.processes(RESTORED) == {}
    for host in RESTORED:
        assert site[host].sh("find /var/lib/rangekeeper /etc/credstore -type f") == ""
    assert set(site.bucket.objects) == old


@pytest.mark.extended
@pytest.mark.timeout(3600)
def test_a_cluster_lives_by_its_topology_file(tmp_path, packages):
    require_release(LATEST)
    loads = []
    with Site(tmp_path / "lab", 8, packages_of(LATEST)) as site:
        site.apply()
        with loaded(site, loads, "paged"):
            receive_a_page(site)
        with loaded(site, loads, "changed") as load:
            add_a_host_and_reboot(site)
            replace_a_dead_host(site)
            upgrade(site, packages)
        load.check()
        with loaded(site, loads, "stopped"):
            stop_and_start(site)
        restore(site, loads, *lose_the_site(site))
        with loaded(site, [], "restored", RESTORED) as load:
            pass
        load.check(least=25)
        destroy(site)
