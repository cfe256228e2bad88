"""`kvctl cluster apply` on hosts with systemd and sshd. The tests share one cluster, and each leaves it healthy."""

import re
import shutil

import pytest
from conftest import preloadable, wait_for
from deployed import FOUR, HAPROXY_PORT, REFUSED, ROOT_SECRET, THREE, UNREACHABLE, Deployed
from lab import PASSWORD, SSH_CONFIG
from lab_load import Load


@pytest.fixture(scope="module")
def lab(packages, tmp_path_factory):
    directory = tmp_path_factory.mktemp("lab")
    with Deployed(directory, 4, packages) as lab:
        library = preloadable("logged_commands", directory)
        for machine in (*lab.hosts.values(), lab.machines["operator"]):
            shutil.copy(library, machine.path("/usr/lib"))
            machine.write("/var/log/commands", "")
            machine.path("/var/log/commands").chmod(0o666)
            machine.write("/etc/ld.so.preload", f"/usr/lib/{library.name}\n")
        lab.apply()
        yield lab


def actions(report):
    return {step["action"] for step in report["steps"]}


def test_one_command_creates_a_secure_cluster(lab):
    lab.assert_members()
    lab.assert_secure()


def test_a_second_apply_changes_nothing(lab):
    commands = lab.json("audit", "list")["commands"]
    lab.assert_converged()
    assert lab.json("audit", "list")["commands"] == commands


def test_the_backup_can_be_restored(lab):
    lab.assert_backed_up()


def test_prometheus_scrapes_every_daemon_and_has_the_alerts(lab):
    lab.assert_monitored()


@pytest.mark.extended
def test_reloadable_and_runtime_settings_restart_nothing(lab):
    processes = lab.processes()
    lab.describe(router={"clients.max": 5000}, cluster={"repair.after": "7m"})
    with lab.unchanged():
        planned = lab.report("--dry-run")
        lab.kvctl("cluster", "apply", code=REFUSED)
    assert {"reload", "set"} <= actions(planned)
    assert lab.report()["steps"] == planned["steps"]
    wait_for(lambda: all(lab.setting(f"router-{host}", "clients.max") == "5000" for host in THREE))
    assert lab.json("config", "get", "repair.after")["value"] == "7m"

    lab.describe()
    lab.apply()
    wait_for(lambda: all(lab.setting(f"router-{host}", "clients.max") == "10000" for host in THREE))
    assert lab.json("config", "get", "repair.after")["isDefault"]
    assert lab.processes() == processes


@pytest.mark.extended
def test_other_settings_restart_only_their_daemons_under_load(lab):
    def restarted_by(**settings):
        before = lab.processes()
        lab.describe(**settings)
        assert "rollingRestart" in actions(lab.report())
        return {key for key, pid in lab.processes().items() if before[key] != pid}

    nodes = {(host, f"kvnode@node-{host}.service") for host in THREE}
    routers = {(host, "kvrouter.service") for host in THREE}
    with Load(lab, table="direct") as direct, Load(lab, ["db1"], HAPROXY_PORT, "balanced") as balanced:
        assert restarted_by(node={"cache": "64MiB"}) == nodes
        assert [lab.setting(f"node-{host}", "cache") for host in THREE] == ["64MiB"] * 3
        assert restarted_by(router={"clients.tls-min-version": "1.2"}) == nodes | routers
        assert restarted_by() == routers
    direct.check()
    balanced.check()
    lab.assert_members()


@pytest.mark.extended
def test_a_local_edit_is_reported_and_kept(lab):
    path = "/etc/rangekeeper/router.ini"
    original = lab["db2"].read(path)
    lab["db2"].write(path, original + "clients.max = 77\n")
    lab["db2"].sh("systemctl reload kvrouter")
    wait_for(lambda: lab.setting("router-db2", "clients.max") == "77")
    with lab.unchanged():
        (refusal,) = lab.report(code=REFUSED)["refusals"]
    assert (refusal["code"], refusal["host"]) == ("localEdit", "db2")
    assert any("clients.max = 77" in line for line in refusal["diff"])
    lab.apply("--overwrite")
    assert lab["db2"].read(path) == original
    wait_for(lambda: lab.setting("router-db2", "clients.max") == "10000")


@pytest.mark.extended
def test_a_second_operator_is_refused_until_the_first_has_gone(lab):
    lab.describe(router={"clients.max": 4000})
    with lab.unchanged(), lab.operator.terminal("kvctl", "cluster", "apply") as (first, answer):
        answer("'yes'", None)
        lab.operator.write("as-root", SSH_CONFIG.replace("User deploy", "User root"))
        for command in ("apply", "restart"):
            refusal = lab.kvctl("cluster", command, "--yes", "--ssh-config", "as-root", code=REFUSED).stderr
            assert "anna@operator" in refusal and str(first.pid) in refusal
    lab.describe()
    lab.assert_converged()


@pytest.mark.extended
def test_an_unreachable_host_is_completed_later(lab):
    """Restarting another node meanwhile would leave its groups without a majority."""
    processes = lab.processes()
    lab.describe(node={"cache": "96MiB"})
    lab.cut_off("db3")
    try:
        assert not lab.report("--ssh-timeout", "5s", code=UNREACHABLE)["complete"]
        assert lab.processes() == processes
    finally:
        lab.cut_off("db3", False)
    assert lab.report()["complete"]
    assert [lab.setting(f"node-{host}", "cache") for host in THREE] == ["96MiB"] * 3
    lab.describe()
    lab.apply()


@pytest.mark.extended
def test_everything_returns_after_a_reboot_of_all_hosts(lab):
    units = lab.processes().keys()
    lab.redis().set("before", "the reboot")
    lab.reboot(*THREE)
    lab.assert_members()
    lab.assert_monitored()
    assert lab.processes().keys() == units
    assert lab.redis("db1", HAPROXY_PORT).get("before") == b"the reboot"
    lab.assert_converged()


def test_a_host_is_added_and_removed_under_load(lab):
    processes = lab.processes()
    with Load(lab, ["db1"], HAPROXY_PORT) as load:
        lab.describe(FOUR)
        lab.apply()
        lab.assert_members(FOUR)
        lab.move_leader("load", "db4")
        # Its clients must move to another router.
        with Load(lab, ["db4", "db2"], table="nearby", threads=1) as nearby:
            assert lab.redis("db4").hget("load", load.acknowledged[-1])
            lab.describe(THREE)
            with lab.operator.terminal("kvctl", "cluster", "apply", "--remove", "hosts") as (apply, answer):
                answer("'remove'", "remove")
                answer("3 nodes", None)
                assert apply.wait(60) == 0
    load.check()
    nearby.check()
    lab.assert_members(THREE)
    lab.assert_retired("db4")
    assert lab.processes() == processes


def test_no_secret_is_in_a_command_line_a_log_or_a_stray_file(lab):
    """Runs last, to cover what the other tests did."""
    secrets = [PASSWORD, lab.bucket.secret, lab.operator.read("backup.key").split()[-1], lab["db1"].read(ROOT_SECRET).strip()]
    join_token = r"RKJ1\.[A-Za-z0-9_-]{20}"
    pattern = "|".join([*map(re.escape, secrets), join_token])

    def files_with_secrets(machine, *directories):
        found = machine.run("grep", "-rlsP", "--devices=skip", "--exclude=*.deb", "-f", "-", *directories, text=pattern)
        return set(found.stdout.split())

    assert "ssh " in lab.operator.read("/var/log/commands")
    assert files_with_secrets(lab.operator, ".", "/srv/tmp", "/var/log/commands") == {
        "./password", "./s3.credentials", "./backup.key"}
    assert not re.findall(pattern, (lab.directory / "operator.log").read_text())
    assert any("--password-file" in lab[host].read("/var/log/commands") for host in THREE)
    assert ROOT_SECRET in files_with_secrets(lab["db1"], "/etc/credstore")
    for host in lab.hosts.values():
        # The daemons' sandbox keeps them out of /var/log/commands.
        assert not re.findall(pattern, host.journal("--output=verbose") + host.call("ps", "axeww")), host.name
        stray = files_with_secrets(host, "/etc/rangekeeper", "/etc/systemd", "/var/lib/rangekeeper-deploy", "/run", "/srv/deploy",
                                   "/tmp", "/var/log/commands", "/var/log/apt")
        assert {path for path in stray if not path.startswith("/run/credentials/")} == set(), host.name
