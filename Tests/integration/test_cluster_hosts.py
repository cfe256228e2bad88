"""Jump hosts, apt, changes of the distribution, support bundles and dead hosts, with a real sshd, apt and systemd."""

import json
import shutil
import subprocess
import tarfile

import pytest
from conftest import REPOSITORY, wait_for
from harness.releases import packages_of, require_release
from harness.versions import LATEST, VERSION
from lab import Lab

MARKER = "/usr/share/rangekeeper/built-for"


def test_the_packages_provide_what_the_units_run():
    units = [*(REPOSITORY / "systemd").glob("*.service"), *(REPOSITORY / "Sources/deploy/DeployCore/Files").glob("*.swift")]
    assert any("/bin/kill" in unit.read_text() for unit in units)
    common = (REPOSITORY / "debian/control").read_text().split("\nPackage: rangekeeper-common\n")[1]
    assert "procps" in common.split("Depends: ")[1].splitlines()[0].split(", ")


@pytest.mark.extended
def test_a_jump_host_sees_one_failed_login(tmp_path):
    with Lab(tmp_path) as lab:
        lab.operator.write(".ssh/config", "Host 10.*\n ProxyJump db1\n" + lab.operator.read(".ssh/config"))
        lab.operator.call("ssh-keygen", "-p", "-a", "1", "-N", "a passphrase", "-f", ".ssh/id_ed25519")
        lab.write_topology()
        lab.operator.sh(f"sed -i 's/^packages:.*/version: {VERSION}/' cluster.yaml")

        def failed_logins():
            lab["db1"].call("journalctl", "--sync")
            return lab["db1"].journal().count("by authenticating user")

        findings = lab.json("cluster", "check", code=7)["findings"]
        assert {finding["host"] for finding in findings if finding["code"] == "ssh"} == set(lab.names)
        assert failed_logins() == 1
        with lab.operator.terminal("kvctl", "cluster", "check") as (process, answer):
            # Once for the jump host, and once for the host behind it.
            for _ in range(6):
                answer("Enter passphrase", "a passphrase")
            answer("3 hosts", None)
            assert process.wait(30) == 0
        assert failed_logins() == 2


def add_debian_13(lab, directory):
    """Adds packages for Debian 13, which differ in a file that has their version."""
    target, root = lab.operator.path(directory) / "debian-13", lab.directory / "package"
    target.mkdir()
    for package in target.parent.glob("*.deb"):
        shutil.copy(package, target)
    file = next(target.glob("rangekeeper-common_*.deb"))
    subprocess.run(["dpkg-deb", "--raw-extract", file, root], check=True)
    (root / MARKER[1:]).write_text(file.name.split("_")[1])
    subprocess.run(["dpkg-deb", "-Znone", "--build", root, file], check=True, capture_output=True)
    shutil.rmtree(root)


def builds_for_debian_13(lab):
    return {name: host.read(MARKER) for name, host in lab.hosts.items() if host.path(MARKER).exists()}


def bundle(lab, name, *flags):
    missing = lab.json("debug", "bundle", "--to", name, "--ssh-timeout", "5s", *flags)["summary"]["missing"]
    with tarfile.open(lab.operator.path(name)) as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read().decode() for one in archive if one.isfile()}
    return files, {gap["name"] for gap in missing}


def check_bundles(lab):
    secret = lab["db1"].read("/etc/credstore/kvcontrollerd.security.seal").strip()
    lab["db1"].write("/run/leak", f"quoted {secret} here\n")
    lab["db1"].sh("printf '[Service]\\nExecReload=\\nExecReload=+/bin/cat /run/leak\\n' |"
                  "install -D /dev/stdin /run/systemd/system/kvrouter.service.d/leak.conf;"
                  "systemctl daemon-reload; systemctl reload kvrouter; journalctl --sync")
    files, missing = bundle(lab, "whole.tar.gz")
    assert not {name for name in missing if name.startswith("hosts/")}
    assert "quoted (secret) here" in files["hosts/db1/kvrouter.service.log"]
    assert not [name for name, text in files.items() if secret in text]
    assert "kvnode" in files["hosts/db2/kvnode@node-db2.service.log"]
    assert "VERSION_ID=13" in files["hosts/db3/system.txt"] and "ActiveState=active" in files["hosts/db3/system.txt"]
    files, missing = bundle(lab, "redacted.tar.gz", "--redact-keys")
    assert {name for name in files if name.startswith("hosts/db1")} == {"hosts/db1/system.txt"}
    assert not [name for name in bundle(lab, "plain.tar.gz", "--no-ssh")[0] if name.startswith("hosts/")]


def check_dead_host(lab):
    lab.cut_off("db2")
    # From another directory, so that only the context can name the file.
    wait_for(lambda: "/srv/anna/cluster.yaml --rejoin db2" in lab.operator.run("env", "--chdir=/", "kvctl", "doctor").stdout,
             90, "the advice for db2")
    text = lab.kvctl("doctor", "--topology", "cluster.yaml", code=5).stdout
    assert text.count("--rejoin") == 1 and " remove " not in text, text
    files, missing = bundle(lab, "partial.tar.gz")
    assert "hosts/db2" in missing and "hosts/db3/system.txt" in files
    lab.cut_off("db2", False)
    lab.kvctl("cluster", "wait", "--timeout", "3m")


@pytest.mark.extended
def test_one_host_moves_to_debian_13(tmp_path, packages):
    require_release(LATEST)
    with Lab(tmp_path / "lab", packages=packages_of(LATEST)) as lab:
        lab.write_topology()
        lab.apply()
        lab["db3"].sh("rm /etc/os-release; printf 'ID=debian\\nVERSION_ID=13\\n' > /etc/os-release")
        report = lab.json("cluster", "check")
        assert "packages" in [note["code"] for note in report["notes"]]
        assert "packages" not in [finding["code"] for finding in report["findings"]]

        add_debian_13(lab, "debs")
        before = {name: host.daemons() for name, host in lab.hosts.items()}
        holder = lab["db3"].start("python3", "-c", (
            "import fcntl, os, time; file = open('/var/lib/apt/lists/lock', 'w'); fcntl.lockf(file, fcntl.LOCK_EX)\n"
            "while not os.path.exists('/run/release'): time.sleep(0.2)"))
        apply = lab.operator.start("kvctl", "cluster", "apply", "--yes")
        log = lab.operator.log("kvctl")
        wait_for(lambda: apply.poll() is not None or "waiting for python3" in log.read_text(), 200, "the wait for apt")
        assert apply.poll() is None, log.read_text()
        lab["db3"].write("/run/release", "")
        assert (holder.wait(30), apply.wait(400)) == (0, 0), log.read_text()
        assert builds_for_debian_13(lab) == {"db3": f"{LATEST}.0"}
        after = {name: host.daemons() for name, host in lab.hosts.items()}
        assert (after["db1"], after["db2"]) == (before["db1"], before["db2"])
        assert after["db3"].keys() == before["db3"].keys() and not after["db3"].items() & before["db3"].items()
        assert json.loads(lab.apply("-o", "json").stdout)["steps"] == []

        lab.use_packages(packages, "new")
        add_debian_13(lab, "new")
        lab.kvctl("cluster", "upgrade", "--yes", "--packages", "new", "--watch", "0")
        assert builds_for_debian_13(lab) == {"db3": VERSION}
        check_bundles(lab)
        check_dead_host(lab)
        lab.kvctl("cluster", "rollback", "--yes")
        assert builds_for_debian_13(lab) == {"db3": f"{LATEST}.0"}
        assert lab.json("cluster", "upgrade", "--dry-run")["outcome"] == "unchanged"
