"""Clusters in which programs of a released version run beside today's."""

import os
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

from conftest import Cluster, is_alive, preloadable, run


class Client:
    """Commands go through the router that the cluster's clients use at that moment, as behind a load
    balancer."""

    def __init__(self, cluster: "MixedCluster", options: dict[str, Any]):
        self.cluster = cluster
        self.by_router = [cluster.redis(port=int(router["resp"].rpartition(":")[2]), **options)
                          for router in cluster.info["routers"]]

    def __getattr__(self, name: str) -> Any:
        return getattr(self.by_router[self.cluster.router], name)


class MixedCluster(Cluster):
    """A playground with daemons of two versions. `binaries` is the version whose turn it is."""

    def __init__(self, directory: Path, released: Path, *flags: str):
        self.connects = directory.with_name("connects")
        self.connects.touch()
        library = preloadable("counted_connects", directory.parent)
        super().__init__(directory, "--controllers", "3", "--routers", "2", *flags,
                         environment={"CONNECTS": str(self.connects)})
        self.environment["LD_PRELOAD"] = f"{library} {self.tuning.environment.get('LD_PRELOAD', '')}"
        self.binaries = released
        #: The router that clients use: never the one that is exchanged.
        self.router = 0
        #: By port, the seconds of the monotonic clock at which the test started a daemon again.
        self.restarts: dict[str, list[int]] = defaultdict(list)

    def start(self, name: str) -> None:
        if address := self.daemons[name].get("rpc"):
            self.restarts[address.rpartition(":")[2]].append(int(time.monotonic()))
        super().start(name)

    def redis(self, timeout: int = 10, port: int | None = None, **options: Any) -> Any:
        if port is None:
            return Client(self, options | {"timeout": timeout})
        return super().redis(timeout, port, **options)

    def exchange(self, binaries: Path, *names: str) -> None:
        """Lets daemons go on with the programs of `binaries`, one after the other."""
        for name in names:
            if self.programs().get(name) == binaries:
                continue
            if name.startswith("router"):
                self.router = 2 - int(name[-1])
            stopped = self.kvctl("playground", "stop", name)
            assert stopped.returncode == 0, stopped.stderr
            self.binaries = binaries
            self.start(name)
            self.wait_until_caught_up()

    def programs(self) -> dict[str, Path]:
        """Where the programs of the daemons that run are."""
        return {name: Path(os.readlink(f"/proc/{daemon['pid']}/exe")).parent
                for name, daemon in self.daemons.items() if daemon["pid"] and is_alive(daemon["pid"])}

    def check_logs(self) -> None:
        """Fails when a daemon met what it cannot read, lost a disk, or dialled again and again."""
        for log in (self.directory / "logs").glob("*.log"):
            wrong = [line for line in log.read_text(errors="replace").splitlines()
                     if "malformed" in line or '"event":"disk_failed"' in line]
            assert not wrong, f"{log.name}: {wrong[:3]}"
        moments: dict[tuple[str, str, str], list[int]] = defaultdict(list)
        for line in self.connects.read_text().splitlines():
            program, pid, port, second = line.split()
            if program != "kvctl":
                moments[program, pid, port].append(int(second))
        assert moments, "no connection was counted"
        for link, seconds in moments.items():
            restarts = self.restarts[link[2]]
            for first in seconds:
                # Each restart of the daemon forces one new connection.
                minute = range(first, first + 60)
                unforced = sum(one in minute for one in seconds) - sum(one in minute for one in restarts)
                assert unforced <= 10, f"{link} was dialled more than ten times in a minute: {seconds}, {restarts}"


def start_converting_router(cluster: Cluster, name: str, programs: Path) -> None:
    """Exchanges a router for one of release 0.5, from `programs`, that converts large hashes to tables."""
    settings = cluster.directory.with_name("converting.ini")
    settings.write_text("hashes.convert = true\n")
    stopped = cluster.kvctl("playground", "stop", name)
    assert stopped.returncode == 0, stopped.stderr
    started = run("kvctl", "playground", "start", name, "--dir", cluster.directory, binaries=programs,
                  env=cluster.tuning.environment | cluster.environment | {"KVROUTER_CONFIG": str(settings)})
    assert started.returncode == 0, started.stderr
