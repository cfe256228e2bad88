"""`kvctl cluster status`, `stop`, `start`, `reboot` and `destroy` on machines with systemd and sshd."""

import pytest
from conftest import wait_for
from deployed import FOUR, REFUSED, ROOT_SECRET, THREE, UNREACHABLE, Deployed
from lab import Host
from lab_load import Load

UNHEALTHY = 5
DATA = "/var/lib/rangekeeper"
STATE = "/var/lib/rangekeeper-deploy/state"


def cluster(lab, verb, *flags, code=0):
    return lab.json("cluster", verb, "--yes", *flags, code=code)


def status(lab, code):
    result = lab.json("cluster", "status", "cluster.yaml", code=code)
    return " ".join([result["verdict"], *(host["state"] for host in result["hosts"])])


def boot_ids(lab):
    return {name: host.sh("cat /proc/sys/kernel/random/boot_id") for name, host in lab.hosts.items()}


def copies(lab):
    return [operation for operation in lab.json("ops", "list")["operations"]
            if operation["origin"] == "repair" or operation["kind"] == "replace"]


def repair_mode(lab):
    (repair,) = (setting for setting in lab.json("config", "list")["settings"] if setting["name"] == "repair")
    return repair["value"], repair["isDefault"]


def assert_undisturbed(lab):
    assert not any(node.get("maintenanceUntil") for node in lab.json("node", "list")["nodes"])
    assert copies(lab) == []
    assert repair_mode(lab) == ("auto", False)
    for host in lab.hosts.values():
        assert [path.name for path in host.path(STATE).iterdir()
                if path.name.startswith(("stop.", "reboot.", "recovery.", "paused."))] == []


def stop_and_start_a_host(lab):
    lab.kvctl("cluster", "stop", "--host", "db2,db3", "--yes", code=REFUSED)
    cluster(lab, "stop", "--host", "db2")
    assert status(lab, UNHEALTHY).endswith("up stopped up up")
    assert "kvctl cluster start /srv/anna/cluster.yaml" in lab.kvctl("doctor", code=None).stdout
    assert [refusal["code"] for refusal in lab.report(code=REFUSED)["refusals"]] == ["stopped"]
    cluster(lab, "reboot", "--host", "db2")
    lab.follow_reboots()
    assert lab["db2"].daemons() == {}
    assert cluster(lab, "stop", "--host", "db2")["outcome"] == "unchanged"
    cluster(lab, "start")


def reboot_with_an_interruption(lab):
    before = boot_ids(lab)
    process = lab.operator.start("kvctl", "cluster", "reboot", "--yes", "--watch", "0")

    def has_locked_a_rebooted_host():
        assert process.poll() is None, lab.operator.log("kvctl").read_text()
        return any(not host.holder.is_there and lab.is_listening(host.ipv4, 22)
                   and Host(lab.machines[name]).run("flock", "-n", "/run/rangekeeper-deploy.lock", "true").returncode
                   for name, host in lab.hosts.items())
    try:
        wait_for(has_locked_a_rebooted_host, 300, "the first reboot")
    finally:
        process.kill()
        process.wait()
    lab.follow_reboots()
    first = {name: boot for name, boot in boot_ids(lab).items() if boot != before[name]}
    assert cluster(lab, "reboot", "--watch", "0")["resumed"]
    lab.follow_reboots()
    after = boot_ids(lab)
    assert first and first.items() <= after.items() and not before.items() & after.items()


def stop_and_start_the_cluster(lab):
    running = set(lab.processes(FOUR))
    with lab.unchanged():
        assert cluster(lab, "stop", "--dry-run")["outcome"] == "planned"
    assert cluster(lab, "stop")["warnings"] == []
    assert lab.processes(FOUR) == {}
    lab.cut_off("db3")
    assert status(lab, UNREACHABLE) == "stopped stopped stopped unreachable stopped"
    cluster(lab, "start", code=UNREACHABLE)
    assert repair_mode(lab) == ("off", False)
    lab.cut_off("db3", False)
    wait_for(lambda: lab.is_listening(lab["db3"].ipv4, 22), what="the return of db3")
    cluster(lab, "start")
    assert set(lab.processes(FOUR)) == running
    assert status(lab, 0) == "healthy up up up up"


def clean_a_former_member(lab):
    clean = ("cluster", "destroy", "--host", "db4", "--delete-data", "--confirm", "shop")
    lab.kvctl(*clean, code=REFUSED)
    lab.describe(THREE, cluster={"repair": "auto"})
    lab.apply("--remove", "hosts")
    lab["db4"].sh(f"touch {DATA}/node-db4/notes")
    lab.kvctl(*clean)
    assert lab["db4"].sh(f"find {DATA} /etc/credstore -type f").split() == [f"{DATA}/node-db4/notes"]
    assert lab.json(*clean)["outcome"] == "unchanged"


def destroy(lab, load):
    with lab.unchanged():
        lab.kvctl("cluster", "destroy", "--yes", code=REFUSED)
        lab.kvctl("cluster", "destroy", "--confirm", "shops", code=REFUSED)
    with lab.operator.terminal("kvctl", "cluster", "destroy") as (process, answer):
        answer("type 'shop'", "shop")
        answer("kvctl cluster apply", None)
        assert process.wait(60) == 0
    assert lab.processes() == {}
    lab.apply()
    lab.assert_members()
    load.check()

    node = f"{DATA}/node-db1"
    delete = ("cluster", "destroy", "--delete-data", "--delete-backups", "--confirm", "shop")
    lab["db1"].sh(f"mkdir -p /srv/other {node}/lsm/bound; touch /srv/other/file; mount --bind /srv/other {node}/lsm/bound")
    lab.kvctl(*delete, code=REFUSED)
    lab["db1"].sh(f"umount {node}/lsm/bound")
    foreign = "prod/data/00000000000000bb-c-0000000000000001-0000000000000002"
    lab.bucket.objects[foreign] = b"other"
    lab.kvctl(*delete)
    assert list(lab.bucket.objects) == [foreign]
    for name in THREE:
        assert lab[name].sh(f"find {DATA} {DATA}-[!d]* /etc/credstore -type f 2>/dev/null || true") == ""
        assert not lab[name].path(ROOT_SECRET).exists()
    assert lab.json(*delete)["outcome"] == "unchanged"
    del lab.bucket.objects[foreign]
    lab.apply()
    assert "load" not in [table["name"] for table in lab.json("table", "list")["tables"]]


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_stop_start_reboot_and_destroy(tmp_path, packages):
    with Deployed(tmp_path / "lab", 4, packages) as lab:
        # Without a grace period, only maintenance and the pause of repair keep a stopped node from being replaced.
        lab.describe(FOUR, cluster={"repair": "auto", "repair.grace": "0s", "rebalance": "off"})
        lab.apply()
        with Load(lab, threads=1, pause=0.1) as load:
            stop_and_start_a_host(lab)
            reboot_with_an_interruption(lab)
        assert_undisturbed(lab)
        stop_and_start_the_cluster(lab)
        assert_undisturbed(lab)
        load.check()
        clean_a_former_member(lab)
        destroy(lab, load)
