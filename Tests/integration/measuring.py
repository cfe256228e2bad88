"""A playground and a load for the programs that measure."""

import contextlib
import dataclasses
import json
import pathlib
import subprocess
import tempfile
from collections.abc import Iterator

from conftest import BINARIES, Cluster
from test_node_commands import do

#: Those that would split or move something in the midst of a measurement.
RULES = ("split.hot", "split.large", "rebalance")


@dataclasses.dataclass
class Work:
    records: int = 100_000
    tables: int = 1
    groups: int = 1
    connections: int = 64
    bytes: int = 100


@contextlib.contextmanager
def playground(*flags: str, tls: bool = False, rules: bool = False, **environment: str) -> Iterator[Cluster]:
    """A new one. `tls` applies between its daemons, and `rules` leaves `RULES` on."""
    flags = flags if tls else ("--open", *flags)
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(pathlib.Path(directory, "cluster"), *flags, environment=environment)
        try:
            cluster.up()
            cluster.wait_until_risen()
            for rule in () if rules else RULES:
                do(cluster, "config", "set", rule, "off")
            yield cluster
        finally:
            cluster.kvctl("playground", "down")


def bench_command(cluster: Cluster, work: Work, workload: str, *flags: object) -> list[str]:
    return list(map(str, [BINARIES / "kvbench", "--port", cluster.resp_port, "--workload", workload, "--records", work.records,
                          "--connections", work.connections, "--value-bytes", work.bytes, "--json", *flags]))


def bench(cluster: Cluster, work: Work, workload: str, *flags: object) -> dict:
    result = subprocess.run(bench_command(cluster, work, workload, *flags), capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return json.loads(result.stdout)
