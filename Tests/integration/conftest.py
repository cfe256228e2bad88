"""Clusters for the integration tests: real processes, started and stopped by `kvctl playground`.

The binaries are those of RANGEKEEPER_BIN, or else of .build/release, .build/dev or .build/debug,
whichever kvctl is newest.
"""

import contextlib
import errno
import itertools
import json
import os
import random
import shutil
import signal
import socket
import struct
import subprocess
import time
from pathlib import Path

import pytest
import redis
from harness import logs, tuning
from harness.shared import made_once
from harness.skips import require_privileges
from harness.spellings import former_words
from harness.versions import FIRST, FORMATS
from redis.backoff import NoBackoff
from redis.retry import Retry

REPOSITORY = Path(__file__).resolve().parents[2]
PROGRAMS = ("kvctl", "kvnode", "kvrouter", "kvcontrollerd", "kvbench")
PORT_SPAN = 60
HEARTBEAT_SECONDS = 0.15
#: Which of how many processes of pytest-xdist this is.
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
WORKERS = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
#: From here on clusters have their ports. What released versions stored opens with those that it had: 14,000 and up.
CLUSTER_PORTS = 15_000
#: From here on ports are given one by one.
LONE_PORTS = 30_000
#: Each worker has ports of its own, or two might find the same one free. They are given in turn, so that a cluster
#: which is stopped keeps its ports; the order differs from that of another run on this machine.
OWN_BASES = range(CLUSTER_PORTS, LONE_PORTS - PORT_SPAN + 1, PORT_SPAN)[WORKER::WORKERS]
BASES = itertools.cycle(random.sample(OWN_BASES, len(OWN_BASES)))
LONE = itertools.cycle(range(LONE_PORTS + WORKER, 32_000, WORKERS))


def find_binaries():
    named = os.environ.get("RANGEKEEPER_BIN")
    if named:
        return Path(named).resolve()
    built = [REPOSITORY / ".build" / kind for kind in ("release", "dev", "debug")]
    built = [path for path in built if (path / "kvctl").exists()]
    return max(built, key=lambda path: (path / "kvctl").stat().st_mtime, default=REPOSITORY / ".build/release").resolve()


BINARIES = find_binaries()


def pytest_runtest_setup(item):
    missing = [name for name in PROGRAMS if not (BINARIES / name).exists()]
    if missing and not item.get_closest_marker("docs"):
        item.session.shouldfail = f"not built: {', '.join(missing)} (see: make build)"
        pytest.fail(item.session.shouldfail, pytrace=False)


def run(program, *arguments, timeout=120, binaries=BINARIES, **options):
    """Runs a built program to its end; standard output and error are captured as text."""
    environment = {name: value for name, value in os.environ.items()
                   if not name.startswith(("KVCTL_", "KVNODE_", "KVROUTER_", "KVCONTROLLERD_"))}
    return subprocess.run(
        [binaries / program, *map(str, arguments)], capture_output=True, text=True,
        timeout=timeout, env=environment | options.pop("env", {}),
        stdin=options.pop("stdin", subprocess.DEVNULL) if "input" not in options else None,
        # With a CPU share of its own, or it would wait behind the test's client threads: see harness/schedule.py.
        start_new_session=True, **options)


def free_port_base():
    """A base from which on all ports of a playground are free. Below the range that the kernel
    hands out by itself, so that they stay free."""
    for base in itertools.islice(BASES, len(OWN_BASES)):
        if all(is_free(port) for port in range(base, base + PORT_SPAN)):
            return base
    raise RuntimeError("no free ports")


def free_port():
    """One port that is free and stays so: no cluster is given it, nor anybody else for a long while."""
    return next(port for port in LONE if is_free(port))


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def is_alive(pid):
    """Whether the process runs: a zombie does not, once its other threads have let go of its files."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False
    fields = stat.rpartition(")")[2].split()
    return fields[0] not in "ZX" or int(fields[17]) > 1


def wait_for(condition, seconds=30, what="the condition"):
    """Returns the first true value of `condition`; fails after `seconds`."""
    began = time.monotonic()
    last = None
    while time.monotonic() < began + seconds:
        try:
            last = condition()
        except (redis.RedisError, AssertionError) as error:
            last = error
        else:
            if last:
                return last
        # Most conditions start kvctl: asked all the time they would take half a processor from the daemons.
        time.sleep(min(0.02 + (time.monotonic() - began) / 10, 0.3))
    pytest.fail(f"{what} did not come within {seconds} s; last: {last!r}")


class Cluster:
    """A playground that runs."""

    #: Whose kvctl is asked, and starts daemons.
    binaries = BINARIES
    tuning = tuning.Tuning()

    def __init__(self, directory, *flags, port_base=None, environment=None):
        self.directory = Path(directory)
        self.port_base = port_base or free_port_base()
        self.flags = flags
        #: For the daemons: kvctl hands it on to those that it starts.
        self.environment = environment or {}
        self.tuning = tuning.current()

    # Starting and stopping

    def up(self):
        is_new = not (self.directory / "playground.json").exists()
        result = self.kvctl("playground", "up", "--port-base", self.port_base, "--detach",
                            *self.flags)
        assert result.returncode == 0, f"{result.stderr}\n{self.log_tails()}"
        for rule in self.tuning.rules_to_disable if is_new else ():
            disabled = self.kvctl("config", "set", rule, "off")
            assert disabled.returncode == 0, disabled.stderr
        return result

    def up_after(self, released):
        """Starts it anew after programs of a released version have founded it, as an upgrade does: a new cluster
        is at the highest level, this one stays at the lowest for a day."""
        self.binaries = released / "programs"
        self.up()
        if released.name != FIRST:
            self.wait_until_risen()
        self.down()
        self.binaries = BINARIES
        return self.up()

    def down(self, *flags):
        result = self.kvctl("playground", "down", *flags)
        assert result.returncode == 0, result.stderr
        return result

    def start(self, name):
        result = self.kvctl("playground", "start", name)
        assert result.returncode == 0, f"{result.stderr}\n{self.log_tails()}"

    def kill(self, *names, signal_number=signal.SIGKILL):
        """Kills all of `names` at once and waits until they are gone."""
        pids = [self.pid(name) for name in names]
        for pid in pids:
            os.kill(pid, signal_number)
        for pid in pids:
            wait_for(lambda: not is_alive(pid), what=f"the end of process {pid}")

    def keep_away(self, *names):
        """Kills nodes that are to come back to their replicas, however long a slow machine takes until then."""
        result = self.kvctl("config", "set", "repair.after", "10m")
        assert result.returncode == 0, result.stderr
        self.kill(*names)

    def pause(self, name):
        os.kill(self.pid(name), signal.SIGSTOP)

    def resume(self, name):
        os.kill(self.pid(name), signal.SIGCONT)

    # Asking

    def kvctl(self, *arguments, **options):
        """Takes today's names of commands, also for the kvctl of an older release."""
        # Unpacked releases are in directories that are named after their versions.
        if FORMATS.get(self.binaries.parent.name, FORMATS["0.5"]) < FORMATS["0.5"]:
            arguments = former_words(arguments)
        return run("kvctl", *arguments, "--dir", self.directory, binaries=self.binaries,
                   env=self.tuning.environment | self.environment | options.pop("env", {}), **options)

    def json(self, *arguments):
        """The JSON answer of a kvctl command, whatever its exit code."""
        result = self.kvctl(*arguments, "-o", "json")
        assert result.stdout, result.stderr
        return json.loads(result.stdout)

    @property
    def info(self):
        return json.loads((self.directory / "playground.json").read_text())

    @property
    def daemons(self):
        info = self.info
        return {daemon["name"]: daemon
                for daemon in info["controllers"] + info["nodes"] + info["routers"]}

    def pid(self, name):
        return self.daemons[name]["pid"]

    @property
    def resp_port(self):
        return int(self.info["routers"][0]["resp"].rpartition(":")[2])

    def redis(self, timeout=10, port=None, **options):
        """A client that never repeats a command by itself."""
        return redis.Redis(
            port=port or self.resp_port, socket_timeout=timeout, socket_connect_timeout=2,
            retry=Retry(NoBackoff(), 0), **options)

    def groups(self):
        return self.json("group", "list")["groups"]

    def groups_reported_since(self, moment):
        """Fails until each leader has sent a heartbeat after `moment`: an earlier one misses the latest writes."""
        # Asking sooner would only waste two runs of kvctl.
        time.sleep(max(0, moment + HEARTBEAT_SECONDS - time.monotonic()))
        # Before the question: the time that kvctl takes must not make an old heartbeat look new.
        waited = (time.monotonic() - moment) * 1000
        ages = {node["name"]: node["heartbeatAgeMillis"] for node in self.json("node", "list")["nodes"]}
        groups = self.groups()
        for group in groups:
            assert group["leader"], group
            age = ages.get(group["leader"])
            assert age is not None and age < waited, "a heartbeat of the leader's node"
        return groups

    def group_of(self, table):
        """The group that holds the only shard of `table`."""
        shards = self.json("shard", "list", table)["shards"]
        assert len(shards) == 1, shards
        return next(group for group in self.groups() if group["id"] == shards[0]["group"])

    def wait_until_healthy(self, seconds=30):
        wait_for(lambda: self.kvctl("status").returncode == 0, seconds, "a healthy cluster")

    def wait_until_risen(self, seconds=30):
        """Until the highest level is in force, to which a new cluster comes by itself."""
        wait_for(lambda: self.json("upgrade", "status").get("phase") == "done", seconds, "the highest level")

    def wait_until_caught_up(self, seconds=30):
        """Every group has a leader, and all its replicas follow it closely. Not "without lag":
        clients may be writing."""
        began = time.monotonic()

        def check():
            for group in self.groups_reported_since(began):
                for replica in group["replicas"]:
                    assert replica["state"] == "active", group
                    assert (replica["lag"] or 0) < 1000, group
            return True
        wait_for(check, seconds, "caught-up replicas")

    def wait_until_caught_up_but(self, absent, seconds=30):
        """Every replica that is not on the node `absent` has everything that its leader has."""
        began = time.monotonic()

        def check():
            for group in self.groups_reported_since(began):
                assert group["leader"] != absent, group
                for replica in group["replicas"]:
                    if replica["node"] != absent:
                        assert replica["state"] == "active" and replica["lag"] == 0, group
            return True
        wait_for(check, seconds, f"replicas without lag but on {absent}")

    def wait_until_equal(self, seconds=30):
        """Every replica has everything that its leader has. For when nobody writes."""
        began = time.monotonic()

        def check():
            for group in self.groups_reported_since(began):
                for replica in group["replicas"]:
                    assert replica["state"] == "active" and replica["lag"] == 0, group
            return True
        wait_for(check, seconds, "replicas without lag")

    def log_tails(self, lines=12):
        return logs.tails((self.directory / "logs").glob("*.log"), lines)


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    """The directory of the packages, made of the programs that all tests use: once for all workers.
    RANGEKEEPER_PACKAGES names packages to use instead."""
    if named := os.environ.get("RANGEKEEPER_PACKAGES"):
        return Path(named).resolve()
    if not shutil.which("dpkg-buildpackage") or not shutil.which("dh"):
        pytest.skip("no debhelper")

    def build(directory):
        quickly = {"DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}
        made = subprocess.run([REPOSITORY / "scripts/packages.sh", BINARIES, directory],
                              capture_output=True, text=True, env=os.environ | quickly)
        assert made.returncode == 0, made.stderr
    return made_once("packages", tmp_path_factory, build)


@contextlib.contextmanager
def running(cluster):
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def _running(directory, *flags, environment=None, released=None):
    cluster = Cluster(directory, *flags, environment=environment)
    try:
        cluster.up_after(released) if released else cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")
        # The data of a passed test is of no use; pytest keeps the logs of a few runs.
        for node in directory.glob("*/data*"):
            shutil.rmtree(node, ignore_errors=True)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """One cluster for all tests of a file that leave its processes alone and use tables of their own. Not for the
    session: idle clusters take a twentieth of a processor each."""
    for cluster in _running(tmp_path_factory.mktemp("cluster")):
        cluster.wait_until_risen()
        yield cluster


@pytest.fixture
def fresh_cluster(tmp_path):
    """A cluster of the test's own."""
    yield from _running(tmp_path / "cluster")


@pytest.fixture
def upgraded_cluster(tmp_path, latest_release):
    """The same, which was just upgraded from the latest release."""
    yield from _running(tmp_path / "cluster", released=latest_release)


class StallableCluster(Cluster):
    """A cluster whose disks can be made to answer no sync; see stalled_disk.c."""

    def __init__(self, directory, library, *flags):
        self.control = Path(directory).with_name("stalled")
        super().__init__(directory, *flags, environment={
            "LD_PRELOAD": str(library), "STALL_CONTROL": str(self.control), "SLOW_LOGS": str(self.slow_logs)})

    @property
    def slow_logs(self):
        """While this file exists, each log takes 2 MB a second."""
        return self.control.with_name("slow-logs")

    def stall(self, path, milliseconds=None):
        """From now on no sync of a file below `path` ends, or each takes `milliseconds` longer."""
        written = self.control.with_name("stalled.new")
        written.write_text(str(Path(path).resolve()) + "/" + (f"\n{milliseconds}" if milliseconds else ""))
        written.rename(self.control)

    def unstall(self):
        self.control.unlink(missing_ok=True)
        self.slow_logs.unlink(missing_ok=True)


class Clock:
    """Of the programs that get its environment; see stepped_clock.c."""

    def __init__(self, path, library):
        self.path, self.ahead = path, 0
        self.environment = {"LD_PRELOAD": str(library), "CLOCK_STEPS": str(path)}
        path.write_bytes(bytes(16))

    def step(self, seconds):
        self.ahead += seconds
        with self.path.open("r+b") as file:
            file.write(struct.pack("q", self.ahead))

    def stop_at(self, second):
        """With 0 it goes again, and has lost no time."""
        with self.path.open("r+b") as file:
            file.write(struct.pack("qq", self.ahead, second))


def preloadable(name, directory):
    """The library that is made of NAME.c, to be preloaded into daemons."""
    compiler = shutil.which("cc") or shutil.which("clang")
    if compiler is None:
        pytest.skip(f"no C compiler for {name}.c")
    library = directory / f"{name}.so"
    source = Path(__file__).with_name(f"{name}.c")
    subprocess.run([compiler, "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"],
                   check=True)
    return library


@pytest.fixture
def stallable_cluster(tmp_path):
    cluster = StallableCluster(tmp_path / "cluster", preloadable("stalled_disk", tmp_path))
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.unstall()
        cluster.kvctl("playground", "down")


@pytest.fixture
def small_log_cluster(tmp_path):
    """Nodes that make their engines durable often and keep little of the log: followers that lag
    need a snapshot soon. Two data directories each."""
    yield from _running(
        tmp_path / "cluster", "--disks", "2", "--groups", "4",
        environment={"KVNODE_LOG_CHECKPOINT": "256KiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_LOG_SPILL": "0"})


@pytest.fixture
def small_disk():
    """Mounts a small file system over a directory; needs root."""
    mounted = []

    def mount(directory, size):
        require_privileges()
        copy = directory.with_name(directory.name + "-copy")
        # The node makes reserves to fit the new size.
        shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("reserve*"))
        result = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", directory],
                                capture_output=True, text=True)
        if result.returncode != 0:
            pytest.skip(f"mounting is not possible here: {result.stderr.strip()}")
        mounted.append(directory)
        shutil.copytree(copy, directory, dirs_exist_ok=True)
        shutil.rmtree(copy)

    yield mount
    for directory in mounted:
        subprocess.run(["umount", "-l", directory], check=True)


def fill_up(directory):
    """Leaves no byte on the file system of `directory`, until its `ballast` is removed."""
    block = bytes(1 << 20)
    with open(Path(directory, "ballast"), "wb", buffering=0) as ballast:
        try:
            while ballast.write(block):
                pass
        except OSError as error:
            assert error.errno == errno.ENOSPC
