"""Incidents of a daemon's machine: its host, descriptors and memory. They follow the rules of faults.py."""

import contextlib
import os
import resource
import subprocess
from contextlib import contextmanager
from unittest import mock

import redis
from conftest import BINARIES, StallableCluster, preloadable, wait_for
from harness import tuning
from harness.skips import require_privileges
from test_partitions import PORT

from incidents.clusters import PartitionableCluster, succeed

MEMORY_LIMIT = 1 << 30


class SharedHostCluster(PartitionableCluster):
    """router-2 runs on the host of node-2, and disks can be stalled."""

    stall, unstall, slow_logs = StallableCluster.stall, StallableCluster.unstall, StallableCluster.slow_logs

    def __init__(self, directory):
        self.control = directory.with_name("stalled")
        super().__init__(directory, {"LD_PRELOAD": str(preloadable("stalled_disk", directory.parent)),
                                     "STALL_CONTROL": str(self.control), "SLOW_LOGS": str(self.slow_logs)})
        if tuning.current().gray_detection:
            self.environment["KVCONTROLLERD_GRAY_DETECTION"] = "auto"

    @property
    def shared_host(self):
        return f"{self.net}.{self.HOSTS['node-2']}"

    def address(self, name):
        return f"{self.shared_host}:{PORT + 2}" if name == "router-2" else super().address(name)

    @property
    def daemons(self):
        daemons = {name: one | {"data": [self.directory / name]} for name, one in super().daemons.items()}
        daemons["router-2"]["admin"] = f"{self.shared_host}:{PORT + 3}"
        return daemons

    def start(self, name):
        machine = self.machines["node-2" if name == "router-2" else name]
        with mock.patch.object(self, "machines", {name: machine}):
            super().start(name)


@contextmanager
def host_loss(cluster):
    names = ["node-2", "router-2"]
    for name in names:
        cluster.processes[name].kill()
        cluster.processes[name].wait()
    yield {"host": [cluster.shared_host], "node": ["node-2"], "router": ["router-2"]}
    for name in names:
        cluster.start(name)


@contextmanager
def exhausted_descriptors(cluster):
    """The leader's log waits for a new file, which looks like a slow disk."""
    name, client = cluster.group_of("orders")["leader"], cluster.redis(timeout=30)
    pid = cluster.pid(name)
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (20, limits[1]))

    def looks_slow():
        with contextlib.suppress(redis.RedisError):
            client.hset("orders", mapping={f"blob-{number}": os.urandom(500_000) for number in range(8)})
        return any(one["code"] == "RK021" for one in cluster.json("doctor")["findings"])

    wait_for(looks_slow, 60, "a log that waits for a descriptor")
    yield {"node": [name]}
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)


def set_memory_use(cluster, percent):
    written = cluster.directory / "cgroup" / "memory.stat.new"
    written.write_text(f"anon {MEMORY_LIMIT * percent // 100}\n")
    written.rename(written.with_suffix(""))


def mock_control_group(cluster, request):
    """Restarts node-3 with files of the test in place of its control group. test_causes.py covers the kernel's part."""
    require_privileges()
    group = cluster.directory / "cgroup"
    group.mkdir()
    (group / "memory.max").write_text(f"{MEMORY_LIMIT}\n")
    set_memory_use(cluster, 10)
    succeed(cluster, "playground", "stop", "node-3")
    subprocess.run(["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"', group,
                    BINARIES / "kvctl", "playground", "start", "node-3", "--dir", cluster.directory],
                   env=os.environ | cluster.tuning.environment, check=True, timeout=60)


@contextmanager
def memory_pressure(cluster):
    set_memory_use(cluster, 98)
    yield {"node": ["node-3"]}
    set_memory_use(cluster, 10)
