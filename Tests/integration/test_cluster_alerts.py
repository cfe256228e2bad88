"""Alertmanager from the topology file, beside other installations, and the notice that alerts reach nobody."""

import http.server
import json
import shutil
import subprocess
import threading
import urllib.request
from pathlib import Path

import pytest
from conftest import wait_for
from deployed import REFUSED
from lab import SHARED, Lab

ALERTMANAGER = "rangekeeper-alertmanager.service"
TOKEN = "pager-token-5d1c"


class Pager(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.received.add((self.path, self.headers["Authorization"], body["groupLabels"].get("alertname")))
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


def repackage(name, repository):
    """Rebuilds an installed package of Debian, with its maintainer scripts, in a flat apt repository."""
    root = repository / name
    (root / "DEBIAN").mkdir(parents=True)
    for path in map(Path, subprocess.check_output(["dpkg", "-L", name], text=True).splitlines()):
        if path.is_file() and "doc" not in path.parts or path.is_dir() and path.parts[1:2] == ("var",):
            target = root / path.relative_to("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if path.is_dir() else shutil.copy(path, target)
    for part in ("preinst", "postinst", "prerm", "postrm"):
        if (script := Path(f"/var/lib/dpkg/info/{name}.{part}")).exists():
            shutil.copy(script, root / "DEBIAN" / part)
    (root / "DEBIAN/control").write_text(
        f"Package: {name}\nVersion: 99\nArchitecture: all\nMaintainer: Test <test@example.com>\nDescription: test\n")
    subprocess.run(["dpkg-deb", "-Znone", "--build", root, repository], check=True)
    shutil.rmtree(root)
    (repository / "Packages").write_bytes(subprocess.check_output(["dpkg-scanpackages", "."], cwd=repository))


def upstream_unit(host, path):
    host.write(path, "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
    host.sh("systemctl daemon-reload")


def state(host, unit):
    shown = host.sh(f"systemctl show -p UnitFileState,ActiveState,FragmentPath,MainPID {unit}")
    return dict(line.split("=") for line in shown.split())


@pytest.mark.extended
@pytest.mark.timeout(1200)
def test_a_page_arrives_and_other_installations_are_left_alone(tmp_path, packages):
    with Lab(tmp_path, 2, packages) as lab:
        db1, db2 = lab["db1"], lab["db2"]
        for name in ("haproxy", "prometheus-alertmanager"):
            repackage(name, tmp_path / "shared/apt")
        for host in (db1, db2):
            host.sh(f"""dpkg --purge haproxy prometheus-alertmanager
                echo 'deb [trusted=yes] file:{SHARED}/apt ./' > /etc/apt/sources.list""")
        # One unit lies where the package has its own, and runs. The other is enabled, but has been stopped.
        upstream_unit(db1, "/lib/systemd/system/haproxy.service")
        upstream_unit(db2, "/etc/systemd/system/prometheus-alertmanager.service")
        db1.sh("systemctl enable --now haproxy")
        db2.sh("systemctl enable prometheus-alertmanager")

        def others():
            return state(db1, "haproxy"), db1.read("/lib/systemd/system/haproxy.service"), state(db2, "prometheus-alertmanager")

        before = others()
        with lab.network():
            pager = http.server.ThreadingHTTPServer((lab.operator.ipv4, 8080), Pager)
        pager.received = set()
        threading.Thread(target=pager.serve_forever, daemon=True).start()
        lab.operator.write("pager.token", TOKEN + "\n")
        lab.operator.write("scrape.token", "scrape-token-91f3\n")

        def describe(host=None, heartbeat="beat"):
            url = f"http://{lab.operator.ipv4}:8080"
            lab.operator.write("cluster.yaml", json.dumps({
                "name": "shop", "packages": "debs", "controllers": ["db1"], "backup": "none", "haproxy": "db1",
                "hosts": [{"name": "db1", "address": "db1"}, {"name": "db2", "address": db2.ipv4, "roles": ["router"]}],
                "settings": {"controller": {"replicas.default": 1, "admin.open": ["livez", "readyz"]}},
                "prometheus": {"host": "db1", "token": {"file": "scrape.token"}},
            } | ({"alertmanager": {
                "host": host, "heartbeat": f"{url}/{heartbeat}",
                "receiver": {"webhook": {"url": f"{url}/page", "token": {"file": "pager.token"}}}}} if host else {})))

        def arrives(path, authorization, alert):
            wait_for(lambda: (path, authorization, alert) in pager.received, 240, f"{alert} at {path}")

        describe()
        assert [note["code"] for note in lab.json("cluster", "check")["notes"]] == ["noAlerts"]
        describe("db2")
        db2.sh("systemd-run --unit other systemd-socket-activate --accept -l 9093 true")
        wait_for(lambda: lab.is_listening(db2.ipv4, 9093), what="the other program")
        report = lab.json("cluster", "check", code=REFUSED)
        assert ("db2", "port-in-use") in {(finding["host"], finding["code"]) for finding in report["findings"]}
        db2.sh("systemctl stop other")

        lab.apply()
        assert others() == before
        arrives("/beat", None, "KVWatchdog")
        # The controller's heartbeat passes TLS and the token.
        metrics = f"curl -s http://{db2.ipv4}:9093/metrics | grep '^alertmanager_notification_requests.*webhook'"
        wait_for(lambda: int(db2.sh(metrics).split()[-1]) >= 2, what="both heartbeats")
        assert db2.sh(metrics).split()[1] == "0", db2.journal("-u", ALERTMANAGER)
        for host in (db1, db2):
            host.sh("systemctl stop kvrouter.socket kvrouter.service")
        arrives("/page", f"Bearer {TOKEN}", "KVNoRouter")
        assert db2.sh(f"grep -rl {TOKEN} /etc/rangekeeper /etc/systemd /etc/credstore | xargs stat -c '%n %a'").split() == [
            "/etc/credstore/rangekeeper-alertmanager.receiver.webhook", "600"]

        process = state(db2, ALERTMANAGER)["MainPID"]
        describe("db2", heartbeat="reloaded")
        lab.apply()
        arrives("/reloaded", None, "KVWatchdog")
        assert state(db2, ALERTMANAGER)["MainPID"] == process

        describe("db1", heartbeat="moved")
        lab.apply()
        arrives("/moved", None, "KVWatchdog")
        assert state(db2, ALERTMANAGER)["MainPID"] == "0" and not lab.is_listening(db1.ipv4, 9093)
        # An upgrade of the packages configures them again.
        db1.sh("dpkg-reconfigure -f noninteractive prometheus prometheus-alertmanager")
        for unit in ("prometheus", "prometheus-alertmanager"):
            assert state(db1, unit).items() >= {"UnitFileState": "disabled", "ActiveState": "inactive"}.items(), unit
        assert lab.json("cluster", "apply", "--yes")["steps"] == []
        pager.shutdown()

        db1.write("/etc/hosts", "127.0.0.9 db1\n")
        wait_for(lambda: "'127.0.0.9'" in db1.journal("-u", "rangekeeper-haproxy-resolver"), what="HAProxy's new address")


def beat(cluster, notification):
    for controller in cluster.json("status")["controllers"]:
        urllib.request.urlopen(f"http://{controller['admin']}/alerts/heartbeat", json.dumps(notification).encode(),
                               timeout=10).close()


def test_doctor_names_the_receivers_that_fail(fresh_cluster):
    def report(failing):
        beat(fresh_cluster, {"alerts": [{"status": "firing", "labels": {}, "annotations": {"failing": failing}}]})
        return fresh_cluster.kvctl("doctor")

    wait_for(lambda: "could not notify by email and slack" in report("email slack ").stdout, what="the finding")
    assert report("email slack ").returncode != 0 and fresh_cluster.kvctl("status").returncode == 0
    wait_for(lambda: "RK069" not in report("").stdout, what="the end of the finding")


@pytest.mark.long
def test_doctor_notices_when_the_heartbeat_stops(fresh_cluster):
    def notices():
        report = fresh_cluster.json("doctor")
        assert report["verdict"] == "healthy"
        return [finding["severity"] for finding in report["findings"] if finding["code"] == "RK069"]

    beat(fresh_cluster, {})
    assert notices() == []
    assert wait_for(notices, 330, "the notice") == ["notice"]
    beat(fresh_cluster, {})
    wait_for(lambda: notices() == [], what="the end of the notice")
