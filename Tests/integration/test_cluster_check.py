"""`kvctl cluster check` against hosts with a real sshd, sudo and systemd."""

import json

import pytest
from conftest import wait_for
from harness.versions import VERSION
from lab import Lab

pytestmark = pytest.mark.extended

# These depend on the machine that runs the tests.
INCIDENTAL = {"slow-sync", "free-space", "distribution"}
SUDO_PASSWORD = "it's a $ecret"


@pytest.fixture
def lab(tmp_path):
    with Lab(tmp_path) as lab:
        describe(lab)
        yield lab


def describe(lab, source=f"version: {VERSION}", **changes):
    hosts = [{"name": name, "address": lab[name].ipv4} | changes.get(name, {}) for name in lab.names]
    lab.operator.write("cluster.yaml", f"name: shop\n{source}\ncontrollers: [db1, db2, db3]\nhosts: {json.dumps(hosts)}\n")


def check(lab, *flags, code=0):
    report = json.loads(lab.kvctl("cluster", "check", "-o", "json", *flags, code=code).stdout)
    assert report["passed"] == (code == 0)
    return {(finding["host"], finding["code"]) for finding in report["findings"] if finding["code"] not in INCIDENTAL}


def leftovers(host):
    return host.sh("find /run -maxdepth 1 -type d -name 'rangekeeper-deploy.*'; ss -Hltn 'sport != 22'")


def require_sudo_password(host):
    host.write("/root/password", f"deploy:{SUDO_PASSWORD}\n")
    host.sh("""chpasswd -c SHA256 < /root/password
        sed -i 's/NOPASSWD://' /etc/sudoers.d/deploy
        sed -i 's/^auth .*/auth required pam_unix.so nodelay/' /etc/pam.d/sudo""")


def test_ready_hosts_pass_through_jump_hosts_and_noisy_logins(lab):
    lab["db1"].sh("usermod -s /bin/bash deploy; echo 'printf welcome; echo noise >&2' > ~deploy/.bashrc")
    lab.operator.write(".ssh/config", "Host inner\n HostName db2\n ProxyJump db1\n RequestTTY force\n RemoteCommand top\n"
                       + lab.operator.read(".ssh/config"))
    describe(lab, db2={"ssh": "inner", "address": "db2"}, db3={"ssh": "root@db3", "address": lab["db3"].ipv6})
    assert check(lab) == set()
    assert [leftovers(host) for host in lab.hosts.values()] == ["", "", ""]


def test_each_fault_is_attributed_to_its_host(lab):
    lab["db1"].sh("""systemd-run --unit other systemd-socket-activate --accept -l 6379 true
        echo '/dev/missing /srv/disk ext4 noauto' > /etc/fstab""")
    lab["db2"].sh("mkdir /srv/disk; mount -t tmpfs -o ro none /srv/disk; ip rule add ipproto tcp dport 7400 to 10.0.0.3 prohibit")
    # Containers share the kernel's clock.
    lab["db3"].sh("""printf '#!/bin/sh\\nexec /bin/date -d "+30 seconds" "$@"' | install /dev/stdin /usr/local/bin/date""")
    describe(lab, db1={"disks": ["/srv/disk/data"]}, db2={"disks": ["/srv/disk/data"]})
    assert check(lab, code=7) == {("db1", "port-in-use"), ("db1", "not-mounted"), ("db2", "not-writable"),
                                  ("db3", "port-blocked"), ("db3", "clock-skew")}
    describe(lab, "packages: ./debs", db2={"ssh": "db1"})
    assert check(lab, code=7) >= {("db2", "same-machine"), ("db2", "address"), ("db3", "packages")}


def test_prompts_need_a_terminal_and_come_one_at_a_time(lab):
    require_sudo_password(lab["db2"])
    require_sudo_password(lab["db3"])
    lab.operator.sh("sed -i /^db1/d .ssh/known_hosts; sed -i 's/Checking yes/Checking ask/' .ssh/config")
    assert check(lab, code=7) == {("db1", "ssh"), ("db2", "sudo"), ("db3", "sudo")}
    with lab.operator.terminal("kvctl", "cluster", "check") as (process, answer):
        answer("(yes/no", "yes")
        answer("password on db2", "wrong")
        answer("password on db2", SUDO_PASSWORD)
        assert SUDO_PASSWORD not in answer("3 hosts", None)
        assert process.wait(30) == 0
    with lab.operator.terminal("kvctl", "cluster", "check") as (process, answer):
        answer("password on db2", "\x03")
        assert process.wait(30) == 130
    lab.operator.write("sudo", SUDO_PASSWORD + "\r\n")
    assert check(lab, "--sudo-password-file", "sudo") == set()
    assert SUDO_PASSWORD not in lab["db2"].journal()


def test_a_killed_check_releases_its_lock_and_ports(lab):
    # Keeps the check at the point where the other hosts are listening.
    lab["db3"].sh("""printf '#!/bin/sh\\nwhile [ -e $0 ]; do sleep 0.2; done' |
        install /dev/stdin /usr/local/bin/systemd-socket-activate""")
    with lab.operator.terminal("kvctl", "cluster", "check") as (process, _):
        wait_for(lambda: lab.is_listening(lab["db1"].ipv4, 7501), 60, "the port test")
        assert check(lab) == {("db1", "incomplete")}
        process.kill()
    lab["db3"].sh("rm /usr/local/bin/systemd-socket-activate")
    assert check(lab) == set()
    assert [leftovers(host) for host in lab.hosts.values()] == ["", "", ""]


def test_a_silent_host_does_not_stop_the_other_checks(lab):
    lab.cut_off("db3")
    assert check(lab, "--ssh-timeout", "8s", code=7) == {("db3", "ssh")}
