"""The counterparts of replace and split in Valkey or Redis: a full sync, and a migration of half the slots."""

import contextlib
import itertools
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import redis
from bench import Server
from conftest import BINARIES, free_port_base, wait_for

SLOTS = 16_384
#: From a server's port to that of its cluster bus.
BUS_OFFSET = 10


def version(program: Path) -> str:
    words = subprocess.check_output([program, "--version"], text=True).split()
    return f"{words[0]} {words[2].removeprefix('v=')}"


class Peer(Server):
    """A source (server 0), a target (1) and, in cluster mode, two replicas of the target. All sync every write."""

    name = title = "peer"

    def __init__(self, directory: Path, program: Path, is_cluster: bool) -> None:
        super().__init__(directory, free_port_base())
        self._program, self._is_cluster = program, is_cluster
        self._servers = range(4 if is_cluster else 2)
        self._clients = [redis.Redis("127.0.0.1", self.port + server, decode_responses=True, protocol=2,
                                     socket_timeout=60) for server in self._servers]
        for client in self._clients:
            client.response_callbacks.clear()

    def start(self) -> None:
        for server in self._servers:
            directory, port = self.directory / str(server), self.port + server
            directory.mkdir()
            settings = {"port": port, "bind": "127.0.0.1", "dir": directory, "save": "", "appendonly": "yes",
                        "appendfsync": "always", "auto-aof-rewrite-percentage": 0, "rdbcompression": "no",
                        "repl-diskless-sync-delay": 0}
            if self._is_cluster:
                settings |= {"cluster-enabled": "yes", "cluster-port": port + BUS_OFFSET,
                             "cluster-allow-replica-migration": "no"}
            self.run(str(server), self._program,
                     *(word for name, value in settings.items() for word in (f"--{name}", value)))
        wait_for(lambda: all(self._ask(server, "PING") for server in self._servers), what="the peer's start")
        if self._is_cluster:
            self._form_cluster()

    def client(self, workload: str) -> list[str]:
        return [str(BINARIES / "kvbench"), "--port", str(self.port), "--command", "set", "--workload", workload]

    def full_sync(self) -> float:
        """Seconds until a new replica has everything on its disk."""
        start = time.monotonic()
        self._ask(1, f"REPLICAOF 127.0.0.1 {self.port}")
        self.wait_until(lambda: self._is_synced(1))
        seconds = time.monotonic() - start
        assert self._count(1) == self._count(0) > 0
        return seconds

    def migrate(self) -> float:
        """Seconds until the target and its replicas have half the slots."""
        records, target = self._count(0), self._ask(1, "CLUSTER MYID")
        is_atomic = "MIGRATESLOTS" in self._ask(0, "CLUSTER HELP")
        start = time.monotonic()
        if is_atomic:
            self._ask(0, f"CLUSTER MIGRATESLOTS SLOTSRANGE 0 {SLOTS // 2 - 1} NODE {target}")
        else:
            subprocess.run(
                [self._program.with_name(self._program.name.replace("server", "cli")), "--cluster", "reshard",
                 f"127.0.0.1:{self.port}", "--cluster-from", self._ask(0, "CLUSTER MYID"), "--cluster-to", target,
                 "--cluster-slots", str(SLOTS // 2), "--cluster-pipeline", "1000", "--cluster-yes"],
                stdout=subprocess.DEVNULL, check=True)
        self.wait_until(lambda: bool(re.search(f"myself.* 0-{SLOTS // 2 - 1}", self._ask(1, "CLUSTER NODES")))
                        and self._count(1) == self._count(2) == self._count(3))
        seconds = time.monotonic() - start
        assert 0.45 < self._count(1) / records < 0.55
        return seconds

    def _form_cluster(self) -> None:
        self._ask(0, f"CLUSTER ADDSLOTSRANGE 0 {SLOTS - 1}")
        for one, other in itertools.combinations(self._servers, 2):
            self._ask(one, f"CLUSTER MEET 127.0.0.1 {self.port + other} {self.port + other + BUS_OFFSET}")
        follow = f"CLUSTER REPLICATE {self._ask(1, 'CLUSTER MYID')}"
        wait_for(lambda: self._ask(2, follow) and self._ask(3, follow), what="the peer's replicas")
        self.wait_until(lambda: self._is_synced(2) and self._is_synced(3) and all(
            "cluster_state:ok" in self._ask(server, "CLUSTER INFO") for server in self._servers))

    def _ask(self, server: int, command: str) -> str:
        return str(self._clients[server].execute_command(*command.split()))

    def _count(self, server: int) -> int:
        return int(self._ask(server, "DBSIZE"))

    def _is_synced(self, server: int) -> bool:
        wanted = {"master_link_status:up", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"}
        return wanted <= set(self._ask(server, "INFO").split())


@contextlib.contextmanager
def loaded_peer(program: Path, load_flags: list[str], is_cluster: bool) -> Iterator[Peer]:
    with tempfile.TemporaryDirectory() as directory:
        peer = Peer(Path(directory), program, is_cluster)
        try:
            peer.start()
            subprocess.run([*peer.client("load"), "--connections", "8", "--pipeline", "256", *load_flags],
                           stdout=subprocess.DEVNULL, check=True)
            os.sync()
            yield peer
        finally:
            peer.stop()
