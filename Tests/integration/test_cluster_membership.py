"""`kvctl cluster apply` changes controllers, spares and disks, replaces failed hosts, and refuses unsafe edits."""

import json

import pytest
from conftest import wait_for
from lab import PASSWORD, Lab
from lab_load import Load

pytestmark = pytest.mark.extended

THREE, FOUR = ("db1", "db2", "db3"), ("db1", "db2", "db3", "db4")
REMOVE = ("--remove", "hosts")


def apply(lab, *flags, code=0):
    return json.loads(lab.apply("-o", "json", *flags, code=code).stdout)


def refusals(lab, *flags):
    result = apply(lab, *flags, code=7)
    assert not result["changed"]
    return {refusal["code"] for refusal in result["refusals"]}


def edit(lab, old, new):
    text = lab.operator.read("cluster.yaml")
    assert old in text
    lab.operator.write("cluster.yaml", text.replace(old, new))


def node(lab, host):
    return next(node for node in lab.json("node", "list")["nodes"] if node["name"] == f"node-{host}")


def converge(lab, *flags, hosts, controllers):
    assert apply(lab, *flags)["changed"]
    lab.kvctl("cluster", "wait", "--timeout", "2m")
    status = lab.json("status")
    for role, expected in ("controller", controllers), ("node", hosts), ("router", hosts):
        assert sorted(daemon["name"] for daemon in status[f"{role}s"]) == [f"{role}-{host}" for host in expected]
    assert apply(lab)["steps"] == []


def test_controllers_grow_move_and_shrink_under_load(tmp_path, packages):
    with Lab(tmp_path / "lab", 4, packages) as lab:
        lab.write_topology(FOUR, controllers=["db2"])
        lab.apply()
        lab.write_topology(FOUR, controllers=["db1"])
        assert refusals(lab, *REMOVE) == {"controllers"}
        with Load(lab) as load:
            for controllers in THREE, ("db1", "db3", "db4"), ("db4",):
                lab.write_topology(FOUR, controllers=controllers)
                converge(lab, *REMOVE, hosts=FOUR, controllers=controllers)
        load.check()
        assert "kvcontrollerd.service" not in lab["db2"].daemons()
        lab.write_topology(FOUR, controllers=("db2", "db3", "db4"))
        assert refusals(lab) == {"staleData"}


def test_a_wiped_host_rejoins_and_a_dead_one_is_replaced(tmp_path, packages):
    with Lab(tmp_path / "lab", 4, packages) as lab:
        lab.write_topology()
        lab.apply()
        with Load(lab, hosts=("db2",)) as load:
            lab["db1"].sh("""systemctl stop kvrouter.socket kvrouter kvnode@node-db1 kvcontrollerd
                             rm -r /var/lib/rangekeeper/* /var/lib/rangekeeper-deploy /etc/credstore""")
            wait_for(lambda: node(lab, "db1")["state"] == "down", 60, "a node that is down")
            assert refusals(lab) == {"dataMissing"}
            converge(lab, "--rejoin", "db1", hosts=THREE, controllers=THREE)
        load.check()

        lab.cut_off("db3")
        rest = ("db1", "db2", "db4")
        lab.write_topology(rest, controllers=rest)
        converge(lab, *REMOVE, hosts=rest, controllers=rest)
        load.check()


def test_spares_disks_and_a_host_that_returns(tmp_path, packages):
    with Lab(tmp_path / "lab", 4, packages) as lab:
        lab.write_topology(FOUR, controllers=["db1"])
        edit(lab, "name: db4,", "name: db4, spare: true,")
        lab.apply()
        with Load(lab, hosts=("db1",)) as load:
            assert node(lab, "db4")["state"] == "spare"
            lab.kvctl("replace", "node-db3", "--wait")
            result = apply(lab)
            assert (result["steps"], [note["code"] for note in result["notes"]]) == ([], ["spareInUse"])

            lab.write_topology(FOUR, controllers=["db1"])
            edit(lab, "name: db3,", "name: db3, spare: true,")
            edit(lab, "name: db2,", "name: db2, disks: [/var/lib/rangekeeper/node-db2, /srv/second],")
            converge(lab, hosts=FOUR, controllers=["db1"])
            assert (node(lab, "db3")["state"], len(node(lab, "db2")["disks"])) == ("spare", 2)

            whole = lab.operator.read("cluster.yaml")
            for old, new, code in [
                    (", /srv/second", "", "diskRemoved"), ("name: db2", "name: two", "renamed"),
                    ("name: shop", "name: store", "otherCluster"), ("  - {name: db4", "#", "tooFewNodes")]:
                edit(lab, "  - {name: db3", "#")
                edit(lab, old, new)
                assert refusals(lab, *REMOVE) == {code}
                lab.operator.write("cluster.yaml", whole)

            edit(lab, "  - {name: db4", "#")
            converge(lab, *REMOVE, hosts=THREE, controllers=["db1"])
            lab.operator.write("cluster.yaml", whole)
            assert refusals(lab) == {"staleData"}
            lab["db4"].sh("mv /var/lib/rangekeeper/node-db4 /srv/former")
            converge(lab, hosts=FOUR, controllers=["db1"])
        load.check()


def test_invalid_settings_replace_no_file_and_a_stopped_cluster_starts(tmp_path, packages):
    with Lab(tmp_path / "lab", 3, packages) as lab:
        lab.write_topology(extra="backup: /mnt/shared/backup\nsettings: {cluster: {split.bytes: 1GiB, merge.bytes: 1MiB}}\n")
        converge(lab, hosts=THREE, controllers=THREE)
        identity = lab.json("status")["cluster"]

        def files():
            return [lab[host].sh("sha256sum /etc/rangekeeper/* /etc/credstore/*") for host in THREE]

        before = files()
        lab.operator.write("backup.key", "not a key\n")
        lab.write_topology(extra="backup: {to: /mnt/shared/backup, key: {file: backup.key}}\nsettings: {node: {cache: 64MiB}}\n")
        assert not apply(lab, code=1)["complete"]
        assert files() == before

        for host in THREE:
            lab[host].sh(f"systemctl stop kvrouter.socket kvrouter kvnode@node-{host} kvcontrollerd")
        lab.operator.sh("kvctl backup key > backup.key")
        converge(lab, hosts=THREE, controllers=THREE)
        assert lab.json("status")["cluster"] == identity
        assert lab.json("config", "get", "merge.bytes")["isDefault"]
        lab.operator.sh("kvctl backup key > backup.key")
        assert refusals(lab) == {"backupKey"}


def test_a_plan_is_confirmed_at_a_terminal(tmp_path, packages):
    with Lab(tmp_path / "lab", 1, packages) as lab:
        lab.write_topology(["db1"], "settings: {controller: {replicas.default: 1}}\n", controllers=["db1"])
        lab.kvctl("cluster", "apply", code=7)
        assert not lab["db1"].daemons()
        result = lab.operator.run("bash", "-c", f"""
            touch screen
            answer() {{ timeout 120 sh -c "until grep -q '$1' screen; do sleep 0.2; done"; echo "$2"; }}
            {{ answer 'to continue' yes; answer 'password of' {PASSWORD}; answer again: {PASSWORD}; }} |
                script -qefc 'kvctl cluster apply' screen""", timeout=400)
        assert result.returncode == 0, result.stdout
        assert PASSWORD not in result.stdout
        lab.kvctl("cluster", "wait")
