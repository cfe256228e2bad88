"""`kvctl cluster init`, and topology files beyond the defaults."""

import json
import re
import subprocess
import urllib.request

import pytest
from conftest import BINARIES, REPOSITORY, wait_for
from lab import PASSWORD, SHARED, Lab


def test_the_template_never_replaces_a_file(tmp_path):
    def init(*arguments):
        return subprocess.run(
            [BINARIES / "kvctl", "cluster", "init", *arguments], cwd=tmp_path, capture_output=True, text=True,
            check=False)

    file = tmp_path / "cluster.yaml"
    written = json.loads(init("-o", "json").stdout)
    assert written == {"file": "cluster.yaml", "text": file.read_text(), "warnings": []}
    assert init("-").stdout == file.read_text()
    file.write_text("mine")
    assert init().returncode == 7
    assert file.read_text() == "mine"
    assert init("missing/cluster.yaml").returncode == 1
    assert init("other.yaml", "--from=-V").returncode == 2
    assert list(tmp_path.iterdir()) == [file]


def install_by_hand(lab):
    """Uses the files of the runbook. The third host has no router."""
    runbook = (REPOSITORY / "docs/operate/install-by-hand.md").read_text().replace("10.0.1.", "10.0.0.")
    controller, node, directories, router, socket = re.findall(r"```ini\n(.*?)```", runbook, re.DOTALL)
    for name, host in lab.hosts.items():
        lab.operator.sh(f"tar c debs | ssh {name} sudo tar x -C /srv")
        host.sh("dpkg -i /srv/debs/*.deb")
        unit = f"kvnode@node-{host.number}"
        for path, text in {
            "rangekeeper/controller.ini": controller,
            f"rangekeeper/node-{host.number}.ini": f"cache = {host.number * 16}MiB\n{node}",
            "rangekeeper/router.ini": router,
            f"systemd/system/{unit}.service.d/override.conf": directories,
            "systemd/system/kvrouter.socket.d/override.conf": socket,
            "credstore/kvcontrollerd.security.seal": "5e" * 16 + "0123456789abcdef" * 2,
        }.items():
            host.sh(f"mkdir -p $(dirname /etc/{path})")
            host.write(f"/etc/{path}", re.sub(r"(?m)^((?:name|zone) = \w+)-1$", rf"\1-{host.number}", text))
        host.sh(f"""
            chmod 644 /etc/rangekeeper/*.ini
            install -d -o rangekeeper -g rangekeeper -m 750 /srv/disk1/rangekeeper /srv/disk2/rangekeeper
            systemctl daemon-reload
            systemctl enable --now rangekeeper.target kvcontrollerd {unit} {"kvrouter" * (host.number < 3)}""")


@pytest.mark.extended
def test_a_cluster_installed_by_hand_is_adopted_without_restarts(tmp_path, packages):
    with Lab(tmp_path, 3, packages) as lab:
        install_by_hand(lab)
        kvctl = ("kvctl --controllers 10.0.0.1:7300,10.0.0.2:7300,10.0.0.3:7300"
                 " --identity /var/lib/rangekeeper/controller/security")

        def is_complete():
            status = json.loads(lab["db1"].sh(f"{kvctl} status -o json || true") or "{}")
            return [len(status.get(key, [])) for key in ("nodes", "routers", "groups")] == [3, 2, 2]

        wait_for(is_complete, 120, "all daemons")
        lab["db1"].sh(f"""
            {kvctl} config set moves.max 7
            echo {PASSWORD} | {kvctl} user add anna --role admin --allow '*=all' --password-file -
            {kvctl} table create first
            {kvctl} record put first hello world""")
        before = [host.daemons() for host in lab.hosts.values()]

        # At least one of the two is a standby.
        assert "moves.max: 7" in lab.kvctl("cluster", "init", "-", "--from", "db1").stdout
        assert lab.json("cluster", "init", "--from", "deploy@db2")["warnings"] == []
        lab.apply()
        assert [host.daemons() for host in lab.hosts.values()] == before
        assert lab["db1"].sh(f"{kvctl} record get first hello").strip() == "world"

        # A file without db3 would make `apply` remove it.
        lab.cut_off("db3")
        lab.kvctl("cluster", "init", "partial.yaml", "--from", "db1", "--ssh-timeout", "3s", code=3)
        assert not lab.operator.path("partial.yaml").exists()


@pytest.mark.extended
def test_names_ipv6_several_nodes_and_protected_metrics(tmp_path, packages):
    with Lab(tmp_path, 2, packages) as lab:
        lab.operator.write("token", "scrape-token-91f3\n")
        lab.operator.sh("kvctl backup key > backup.key")
        lab.operator.write("cluster.yaml", f"""
            name: shop
            packages: debs
            hosts:
              - name: db1
                address: db1
                zone: "rack #1"
                controller-data: /srv/metadata
                nodes:
                  - {{name: a, disks: [/srv/a1, /srv/a2]}}
                  - {{name: b, settings: {{listen.rpc: ":7410", listen.admin: ":7411"}}}}
              - {{name: db2, address: "{lab["db2"].ipv6}", ssh: db2, zone: b}}
            controllers: [db1]
            backup: {{to: {SHARED}/backup, key: {{file: backup.key}}}}
            prometheus: {{host: db1, token: {{file: token}}}}
            haproxy: db1
            settings:
              controller: &closed {{admin.open: [livez, readyz]}}
              node: *closed
              router: {{<<: *closed, security.hosts: [10.0.0.1]}}
            """)
        lab.apply()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def scraped():
            with lab.network(), opener.open("http://10.0.0.1:9090/api/v1/targets", timeout=30) as reply:
                targets = json.load(reply)["data"]["activeTargets"]
            return {target["labels"]["instance"] for target in targets
                    if target["health"] == "up" and target["scrapeUrl"].startswith("https:")}

        daemons = {"controller-db1", "a", "b", "node-db2", "router-db1", "router-db2"}
        wait_for(lambda: lab.is_listening("10.0.0.1", 9090) and scraped() == daemons, 90, "all scrapes")
        # HAProxy alternates between the routers.
        assert [lab.redis("db1", 6380).incr("visits") for _ in range(4)] == [1, 2, 3, 4]
        wait_for(lambda: lab.kvctl("backup", "now", code=None).returncode == 0, 90, "a backup")
