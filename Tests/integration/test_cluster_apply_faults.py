"""`kvctl cluster apply` when it is killed, or cannot reach or trust a host. Each test has a lab of its own."""

import re
import shlex
import signal
from pathlib import Path

import pytest
from conftest import wait_for
from deployed import FOUR, HAPROXY_PORT, THREE, UNREACHABLE, Deployed
from lab import HOME, PATH, SSH_CONFIG, generate_key
from lab_load import Load

pytestmark = [pytest.mark.extended, pytest.mark.timeout(3_600)]
KILLS_MAX = 200


@pytest.fixture
def lab(packages, tmp_path):
    with Deployed(tmp_path, 4, packages) as lab:
        yield lab


def apply_with_kills(lab, *flags):
    """Repeats apply, killing it after each step, until it completes. See killing_ssh.py."""
    lab.operator.sh("rm -rf requests armed; mkdir -p requests bin")
    lab.operator.write("bin/ssh", "#!/usr/bin/python3 -IS\n" + Path(__file__).with_name("killing_ssh.py").read_text(), 0o700)
    lab.operator.environment["PATH"] = f"{HOME}/bin:/srv/bin:{PATH}"
    # A kill among the requests of a dry run would test nothing.
    steps = lab.report("--dry-run", *flags)["steps"]
    lab.operator.write("armed", "")
    for kills in range(KILLS_MAX):
        # One host lags, so that a kill leaves them in different states. The host checks are slow.
        result = lab.apply("--parallel", "2", *flags, *(["--skip-checks"] if kills % 5 else []), code=None)
        if result.returncode != -signal.SIGKILL:
            break
    del lab.operator.environment["PATH"]
    print(f"{len(steps)} steps, {kills} kills")
    assert result.returncode == 0, result.stdout + result.stderr
    assert kills >= len({re.sub(r"\d", "", step["message"]) for step in steps if step["action"] != "wait"}) - 1 > 0
    lab.assert_converged()


def test_creation_is_killed_at_each_step(lab):
    apply_with_kills(lab)
    lab.assert_members()
    lab.assert_secure()
    lab.assert_backed_up()
    lab.assert_monitored()


def test_adding_and_removing_a_host_is_killed_at_each_step(lab):
    lab.apply()
    processes = lab.processes()
    with Load(lab, ["db1"], HAPROXY_PORT) as load:
        lab.describe(FOUR)
        apply_with_kills(lab)
        lab.assert_members(FOUR)
        lab.assert_monitored(FOUR)
        lab.move_leader("load", "db4")
        lab.describe(THREE)
        apply_with_kills(lab, "--remove", "hosts")
    load.check()
    lab.assert_members(THREE)
    lab.assert_retired("db4")
    assert lab.processes() == processes


def test_a_change_of_settings_is_killed_at_each_step(lab):
    lab.apply()
    lab.describe(node={"cache": "64MiB"}, router={"clients.max": 5000}, cluster={"repair.after": "7m"})
    with Load(lab) as load:
        apply_with_kills(lab)
    load.check()
    lab.assert_members()
    for host in THREE:
        assert lab.setting(f"node-{host}", "cache") == "64MiB"
        assert lab.setting(f"router-{host}", "clients.max") == "5000"
    assert lab.json("config", "get", "repair.after")["value"] == "7m"


def test_creation_completes_after_hosts_were_unreachable(lab):
    lab.describe(FOUR)
    # It might hold a cluster already.
    lab.cut_off("db2")
    with lab.unchanged():
        lab.apply("--ssh-timeout", "5s", code=UNREACHABLE)
    lab.cut_off("db2", False)

    # A host that disappears in the middle keeps its end of the session, and with it the lock.
    lab.cut_off("db4")
    apply = lab.operator.start("kvctl", "cluster", "apply", "--yes", "--password-file", "password", "--ssh-timeout", "5s")
    wait_for(lab["db3"].path("/usr/sbin/kvnode").exists, 300, "the installation on db3")
    lab.cut_off("db3")
    assert apply.wait(300) == UNREACHABLE
    lab.cut_off("db3", False)

    lab.apply("--ssh-timeout", "5s", code=UNREACHABLE)
    lab.assert_members(THREE)
    lab.cut_off("db4", False)
    lab.apply()
    lab.assert_members(FOUR)
    lab.assert_backed_up()
    lab.assert_monitored(FOUR)
    lab.assert_converged()


def test_a_host_with_a_changed_key_gets_nothing(lab, tmp_path):
    generate_key(tmp_path / "key")
    lab["db2"].write("/etc/ssh/ssh_host_ed25519_key", (tmp_path / "key").read_bytes())
    lab["db2"].sh("rm /etc/ssh/ssh_host_ed25519_key.pub; systemctl restart ssh")
    known_hosts = lab.operator.read(".ssh/known_hosts")
    with lab.unchanged():
        assert "host key" in lab.apply(code=UNREACHABLE).stderr.lower()
    assert lab.operator.read(".ssh/known_hosts") == known_hosts
    assert ["Accepted publickey" in lab[host].journal("--unit=ssh") for host in THREE] == [True, False, True]


def test_creation_through_a_jump_host(lab):
    """The operator reaches neither sshd nor the controllers directly, so the login has to wait."""
    lab.write_topology()
    for host in THREE:
        lab[host].block(f"ip saddr {lab.operator.ipv4}")
    lab.operator.write(".ssh/config", "Host 10.0.0.*\n    ProxyJump db4\n" + SSH_CONFIG)
    login = re.search(r"kvctl (user login .*)", lab.apply().stdout)[1]
    lab.assert_converged()
    for host in THREE:
        lab[host].block()
    lab.kvctl(*shlex.split(login), "--password-file", "password")
    lab.assert_members()


def test_a_lost_site_is_restored_with_the_operators_files(lab):
    lab.apply()
    with Load(lab) as load:
        pass
    lab.kvctl("backup", "now")
    for host in THREE:
        lab.cut_off(host)
    lab.write_topology(["db4"], "settings:\n  controller: {replicas.default: 1}\n", controllers=["db4"])
    lab.apply()
    lab.kvctl("backup", "restore", "--from", lab.bucket.place(), "--credentials", "s3.credentials", "--key", "backup.key",
              "--replicas", "1")
    lab.authority().unlink()
    assert lab.redis("db4").hgetall("load") == {key: b"value of " + key for key in load.acknowledged}
