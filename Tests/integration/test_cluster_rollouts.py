"""`kvctl cluster upgrade`, `rollback` and `restart` on machines with systemd and sshd."""

import contextlib
import shutil
import subprocess

import pytest
from conftest import preloadable, wait_for
from harness.releases import packages_of, require_release
from harness.versions import LATEST, VERSION
from lab import SHARED, Lab
from lab_load import Load

OLD = f"{LATEST}.0"
STATE = "/var/lib/rangekeeper-deploy"
#: Other tests share the CPU, so latency says nothing about a good package.
WATCH = ("--watch", "2s", "--max-p99", "5s")
UNWATCHED = ("--watch", "0")


@pytest.fixture
def release():
    return LATEST


@pytest.fixture
def lab(tmp_path, packages, release):
    """The topology names the packages of the release, and ~/new has the current ones."""
    require_release(release)
    with Lab(tmp_path / "lab", packages=packages_of(release)) as machines:
        machines.use_packages(packages, "new")
        machines.write_topology()
        yield machines


def cluster(lab, verb, *flags, code=0):
    return lab.json("cluster", verb, "--yes", *flags, code=code)


def versions(lab):
    return {daemon["name"]: daemon["version"].split()[0] for daemon in lab.json("upgrade", "status")["daemons"]}


def processes(lab):
    return {(name, unit): pid for name, host in lab.hosts.items() for unit, pid in host.daemons().items()}


def restarted(lab, before):
    after = processes(lab)
    return {daemon for daemon in before if after.get(daemon) != before[daemon]}


def assert_runs(lab, version):
    assert list(versions(lab).values()) == [version] * 9
    assert not any(node.get("maintenanceUntil") for node in lab.json("node", "list")["nodes"])


def markers(lab, pattern):
    return [name for name, host in lab.hosts.items() if any(host.path(f"{STATE}/state").glob(pattern))]


def kill_when(lab, condition, *arguments):
    process = lab.operator.start("kvctl", "cluster", *arguments, "--yes")
    try:
        wait_for(lambda: process.poll() is not None or condition(), 200, "the moment to kill kvctl")
        assert process.poll() is None, lab.operator.log("kvctl").read_text()
    finally:
        process.kill()
        process.wait()
    for host in lab.hosts.values():
        host.call("flock", "/run/rangekeeper-deploy.lock", "true")


@contextlib.contextmanager
def repackaged(lab, packages, name):
    """Yields the contents of one package for editing. The operator finds the resulting set in ~/bad."""
    lab.use_packages(packages, "bad")
    file, root = next(lab.operator.path("bad").glob(f"{name}_*.deb")), lab.directory / "package"
    subprocess.run(["dpkg-deb", "--raw-extract", file, root], check=True)
    yield root
    subprocess.run(["dpkg-deb", "-Znone", "--build", root, file], check=True, capture_output=True)
    shutil.rmtree(root)


def extend_unit(root, unit, settings):
    with next(root.rglob(unit)).open("a") as file:
        file.write(f"[Service]\n{settings}\n")


def test_upgrade_under_load(lab):
    lab.apply()
    with Load(lab) as load:
        result = cluster(lab, "upgrade", "--packages", "new", *WATCH)
    load.check()
    assert result["outcome"] == "completed" and result["version"] == VERSION
    assert [stage["watched"] for stage in result["stages"]] == [True, False, True]
    assert_runs(lab, result["version"])
    assert cluster(lab, "upgrade", "--packages", "new")["outcome"] == "unchanged"
    assert cluster(lab, "rollback", "--dry-run")["version"] == OLD

    lab.kvctl("upgrade", "finalize", "--yes")
    before = processes(lab)
    lab.kvctl("cluster", "rollback", "--yes", code=7)
    assert processes(lab) == before


@pytest.mark.extended
@pytest.mark.parametrize("release", ["0.3"])
def test_an_older_cluster_is_upgraded_only_offline(lab, release):
    # Today's kvctl does not install that release.
    require_release("0.5")
    (package,) = (package for package in packages_of("0.5") if package.name.startswith("kvctl_"))
    subprocess.run(["dpkg-deb", "--extract", package, lab.operator.path("released")], check=True)
    # That kvctl does not know `backup: none`.
    lab.operator.run("sed", "-i", "/^backup:/d", "cluster.yaml").check_returncode()
    lab.operator.run("sh", "-c", "released/usr/bin/kvctl cluster apply --yes --password-file password", timeout=400).check_returncode()
    with Load(lab) as load:
        before = processes(lab)
        refused = lab.kvctl("cluster", "upgrade", "--yes", "--packages", "new", code=7)
        assert "--offline" in refused.stderr and processes(lab) == before

    result = cluster(lab, "upgrade", "--packages", "new", "--offline")
    assert result["outcome"] == "completed" and result["version"] == VERSION
    assert_runs(lab, VERSION)
    load.check()


@pytest.mark.extended
def test_an_open_cluster_is_upgraded_only_once_it_is_declared_open(lab):
    lab.write_topology(extra="settings:\n  controller:\n    security.mode: open\n")
    lab.kvctl("cluster", "apply", "--yes")
    # As the kvctl of that release leaves the hosts.
    drop_ins = [file for host in lab.hosts.values() for file in host.path("/etc/systemd/system").glob("*.d/open.conf")]
    assert len(drop_ins) == 6
    for file in drop_ins:
        file.unlink()
    before = processes(lab)
    refused = lab.kvctl("cluster", "upgrade", "--yes", "--packages", "new", code=7)
    assert "security.mode: open" in refused.stderr and processes(lab) == before

    lab.kvctl("cluster", "apply", "--yes")
    assert cluster(lab, "upgrade", "--packages", "new", *WATCH)["outcome"] == "completed"
    assert_runs(lab, VERSION)
    assert cluster(lab, "rollback")["outcome"] == "completed"
    assert_runs(lab, OLD)


@pytest.mark.extended
def test_upgrade_and_rollback_behind_haproxy(lab, packages):
    lab.write_topology(extra=f"haproxy: {{host: db1}}\nprometheus: db2\nbackup: {{to: {SHARED}/backup}}\n")
    lab.apply()
    lab.kvctl("table", "create", "carts", "--consistency", "quorum")
    settings = lab["db1"].read("/etc/rangekeeper/router.ini")
    lab.use_packages(packages)
    with Load(lab, hosts=["db1"], port=6380) as load:
        assert_runs(lab, cluster(lab, "upgrade", *WATCH)["version"])
        before = processes(lab)
        lab.apply()
        assert processes(lab) == before
        controller = lab["db3"].read("/etc/rangekeeper/controller.ini")
        # The release does not know this setting.
        lab["db3"].write("/etc/rangekeeper/controller.ini", controller + "[upgrade]\noffline = false\n")
        lab.kvctl("cluster", "rollback", "--yes", code=7)
        lab["db3"].write("/etc/rangekeeper/controller.ini", controller)
        kill_when(lab, lambda: markers(lab, "*restart*"), "rollback")
        assert lab.json("upgrade", "status")["phase"] == "held"
        assert cluster(lab, "rollback")["outcome"] == "completed"
    load.check()
    assert_runs(lab, OLD)
    assert lab.json("config", "get", "upgrade.hold")["isDefault"]
    assert lab["db1"].read("/etc/rangekeeper/router.ini") == settings
    assert cluster(lab, "rollback")["outcome"] == "unchanged"


@pytest.mark.extended
def test_killed_upgrade_continues(lab):
    lab.apply()
    upgrade = ("upgrade", "--packages", "new", *WATCH)
    with Load(lab) as load:
        kill_when(lab, lambda: any(host.read(f"{STATE}/state/packages") == "installing" for host in lab.hosts.values()), *upgrade)
        kill_when(lab, lambda: any(node.get("maintenanceUntil") for node in lab.json("node", "list")["nodes"]), *upgrade)
        [first] = markers(lab, "baseline.*")
        kill_when(lab, lambda: set(markers(lab, "recovery.kvrouter*")) - {first}, *upgrade)
        done = lab[first].daemons()
        result = cluster(lab, *upgrade)
    load.check()
    assert result["resumed"] and lab[first].daemons() == done
    assert_runs(lab, result["version"])
    assert cluster(lab, "rollback", "--dry-run")["version"] == OLD


@pytest.mark.extended
@pytest.mark.parametrize("cause", ["start", "install"])
def test_broken_package_stops_at_the_first_host(lab, packages, cause):
    lab.apply()
    with repackaged(lab, packages, "kvnode") as root:
        if cause == "start":
            extend_unit(root, "kvnode@.service", "Environment=KVNODE_DATA=/nonexistent")
        else:
            # Kills dpkg, which leaves its journal and a half-installed package, as a power failure would.
            (root / "DEBIAN/preinst").write_text("#!/bin/sh\nkill -9 $PPID\n")
            (root / "DEBIAN/preinst").chmod(0o755)
    before = processes(lab)
    with Load(lab, table=cause) as load:
        result = cluster(lab, "upgrade", "--packages", "bad", *UNWATCHED, code=1)
        assert (result["outcome"], result["stop"]["cause"]) == ("stopped", cause)
        lab.kvctl(*result["rollback"].split()[1:], "--yes")
    load.check()
    assert_runs(lab, OLD)
    assert {host for host, _ in restarted(lab, before)} == {result["stop"]["host"]}

    with repackaged(lab, packages, "kvnode") as root:
        control = root / "DEBIAN/control"
        control.write_text(control.read_text().replace("Depends: ", "Depends: libmissing1, "))
    assert "libmissing1" in lab.kvctl("cluster", "upgrade", "--yes", "--packages", "bad", code=7).stderr
    assert cluster(lab, "rollback")["outcome"] == "unchanged"


@pytest.mark.extended
@pytest.mark.timing
@pytest.mark.parametrize("cause", ["latency", "errors"])
def test_canary_stops_a_regression(lab, packages, tmp_path, cause):
    lab.use_packages(packages)
    lab.apply()
    with repackaged(lab, packages, "kvrouter") as root:
        (root / "usr/lib").mkdir(exist_ok=True)
        shutil.copyfile(preloadable("slow_loop", tmp_path), root / "usr/lib/slow_loop.so")
        deadline = "KVROUTER_REQUEST_DEADLINE=100ms" if cause == "errors" else ""
        extend_unit(root, "kvrouter.service", f"Environment=LD_PRELOAD=/usr/lib/slow_loop.so {deadline}")
    before = processes(lab)
    with contextlib.ExitStack() as stack:
        loads = [stack.enter_context(Load(lab, hosts=[host], table=host, threads=2)) for host in lab.hosts]
        # The second attempt compares with the first one's baseline.
        for _ in range(2):
            stop = cluster(lab, "upgrade", "--packages", "bad", "--watch", "5s", code=5)["stop"]
            assert stop["cause"] == cause
        cluster(lab, "rollback")
    assert {host for host, _ in restarted(lab, before)} == {stop["host"]}
    assert not lab[stop["host"]].path("/usr/lib/slow_loop.so").exists()
    for load in loads:
        load.check(allow_errors=cause == "errors")


@pytest.mark.extended
def test_restart(lab, packages):
    lab.use_packages(packages)
    lab.apply()
    before = processes(lab)
    for flags in (["--host", "db9"], ["--host", ""], ["--role", "disk"], ["--watch", "soon"], ["--context", "shop"]):
        lab.kvctl("cluster", "restart", "--yes", *flags, code=2)
    lab.kvctl("cluster", "restart", code=7)
    lab.kvctl("cluster", "rollback", "--yes", code=7)
    assert cluster(lab, "restart", "--dry-run")["outcome"] == "planned"
    with Load(lab) as load:
        one = ("restart", "--host", "db2", "--role", "router", *UNWATCHED)
        lab["db2"].sh("echo 'unknown = 1' >> /etc/rangekeeper/router.ini")
        assert cluster(lab, *one, code=1)["stop"]["cause"] == "settings"
        assert processes(lab) == before
        lab["db2"].sh("sed -i '$d' /etc/rangekeeper/router.ini")
        cluster(lab, *one)
        assert restarted(lab, before) == {("db2", "kvrouter.service")}

        before = processes(lab)
        lab["db3"].call("systemctl", "stop", "kvnode@node-db3")
        wait_for(lambda: not lab.json("status", code=None)["isWhole"], 30, "the loss of node-db3")
        lab.kvctl("cluster", "restart", "--yes", "--host", "db1", code=7)
        assert restarted(lab, before) == {("db3", "kvnode@node-db3.service")}
        assert cluster(lab, "restart", *WATCH)["stages"][0]["daemons"] == ["node-db3"]
    load.check()
    assert restarted(lab, before) == set(before)


@pytest.mark.extended
def test_upgrade_from_apt_without_kept_packages(lab, packages):
    lab.apply()
    repository = lab.directory / "shared/apt"
    repository.mkdir()
    for package in packages.glob("*.deb"):
        shutil.copy(package, repository)
    version = package.name.split("_")[1]
    subprocess.run("dpkg-scanpackages . > Packages", shell=True, cwd=repository, check=True, capture_output=True)
    for host in lab.hosts.values():
        # As on a host that was installed by hand.
        host.sh(f"rm -r {STATE}/*/; echo 'deb [trusted=yes] file:{SHARED}/apt ./' > /etc/apt/sources.list")
    lab.kvctl("cluster", "upgrade", "--yes", "--to", "9.9.9", code=7)
    lab["db3"].sh("apt-mark hold kvnode")
    assert "apt-mark unhold kvnode" in lab.kvctl("cluster", "upgrade", "--yes", "--to", version, code=7).stderr
    lab["db3"].sh("apt-mark unhold kvnode")
    holder = lab["db1"].start(
        "python3", "-c",
        "import fcntl, time; file = open('/var/lib/dpkg/lock-frontend', 'w'); fcntl.lockf(file, fcntl.LOCK_EX); time.sleep(20)")
    cluster(lab, "upgrade", "--to", version, *WATCH)
    assert holder.wait() == 0
    assert_runs(lab, version)
    lab.kvctl("cluster", "upgrade", "--yes", code=7)
    lab.kvctl("cluster", "rollback", "--yes", code=7)
    cluster(lab, "rollback", "--packages", "debs")
    assert_runs(lab, OLD)
