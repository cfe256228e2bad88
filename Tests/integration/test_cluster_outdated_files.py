"""`kvctl cluster apply` with copies of the topology file, on a cluster that the latest release's kvctl has installed."""

import json
import subprocess

import pytest
from harness.releases import packages_of, require_release
from harness.versions import LATEST
from lab import SHARED, Lab

pytestmark = pytest.mark.extended

THREE, FOUR = ("db1", "db2", "db3"), ("db1", "db2", "db3", "db4")
BACKUP = f"backup: {SHARED}/shop\n"


def apply(lab, *arguments, code=0):
    return lab.json("cluster", "apply", "--yes", *arguments, code=code)


def refusals(lab, *arguments):
    report = apply(lab, *arguments, code=7)
    assert not report["changed"]
    return [refusal["code"] for refusal in report["refusals"]]


def removals(report):
    return [(removal["kind"], removal["host"]) for removal in report["removals"]]


def test_outdated_copies_are_refused_and_a_removed_host_rejoins(tmp_path):
    require_release(LATEST)
    with Lab(tmp_path / "lab", 4, packages_of(LATEST)) as lab:
        (package,) = (package for package in packages_of(LATEST) if package.name.startswith("kvctl_"))
        subprocess.run(["dpkg-deb", "--extract", package, lab.operator.path("released")], check=True)
        released = "released/usr/bin/kvctl cluster apply --yes --password-file password"
        lab.write_topology(controllers=["db1"])
        lab.operator.sh("cp cluster.yaml no-backup.yaml")
        lab.write_topology(THREE, BACKUP, ["db1"])
        lab.operator.run("sh", "-c", released, timeout=400).check_returncode()

        assert refusals(lab, "no-backup.yaml") == ["removal"]
        assert "removes [backup]" in lab.kvctl("cluster", "apply", "no-backup.yaml", "--remove", "backup", "--dry-run").stdout
        lab.write_topology(controllers=["db1"])
        assert refusals(lab) == ["removal"]
        assert removals(apply(lab, "--remove", "backup", "--dry-run")) == [("backup", None)]
        lab.write_topology(THREE, BACKUP, ["db1"])
        assert not apply(lab)["changed"]

        lab.operator.sh("cp cluster.yaml three.yaml")
        lab.write_topology(FOUR, BACKUP, ["db1"])
        plan = lab.apply().stdout.splitlines()
        assert plan[0].split() == ["HOST", "ADDRESS", "ZONE", "ROLES", "DISKS"]
        assert plan[4].split() == ["db4", lab["db4"].ipv4, "zone-4", "node,", "router", "/var/lib/rangekeeper/node-db4"]
        assert json.loads(lab.operator.sh(f"{released} -o json"))["steps"] == []

        lab.operator.sh("""cp cluster.yaml four.yaml; cp three.yaml again.yaml; cp three.yaml edited.yaml
                           echo 'settings: {cluster: {repair.after: 7m}}' >> edited.yaml""")
        for name in "three.yaml", "again.yaml", "edited.yaml":
            assert refusals(lab, name) == ["removal"]
        assert removals(apply(lab, "three.yaml", "--remove", "hosts", "--dry-run")) == [("hosts", "db4")]
        assert "db4" in lab.kvctl("cluster", "restart", "three.yaml", "--dry-run").stderr
        lab.apply("--remove", "host", code=2)

        lab.write_topology(THREE, BACKUP, ["db1"])
        assert refusals(lab) == refusals(lab, "--remove", "none") == ["removal"]
        assert removals(apply(lab, "--remove", "hosts")) == [("hosts", "db4")]

        assert refusals(lab, "four.yaml") == ["staleData"]
        report = apply(lab, "four.yaml", "--rejoin", "db4")
        assert [host["zone"] for host in report["hosts"]] == [f"zone-{number}" for number in range(1, 5)]
        assert [node["state"] for node in lab.json("node", "list")["nodes"]] == ["up"] * 4
        (kept,) = lab["db4"].path("/var/lib/rangekeeper").glob("node-db4.removed-*")
        assert any(kept.iterdir())
        assert apply(lab, "four.yaml")["steps"] == []
