"""What 1,000 TLS handshakes that stop halfway cost the other clients of a router: the lines of a table.

    RANGEKEEPER_BIN=.build/release python3 measure_handshakes.py

Rounds with and without them take turns. In each one kvbench asks at a fixed rate, so that waiting shows as latency.
"""

import argparse
import contextlib
import json
import pathlib
import resource
import socket
import ssl
import statistics
import subprocess
import tempfile
import time

from conftest import BINARIES, Cluster

HALF_DONE = 1_000


def client_hello() -> bytes:
    written = ssl.MemoryBIO()
    session = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), written, server_hostname="localhost")
    with contextlib.suppress(ssl.SSLWantReadError):
        session.do_handshake()
    return written.read()


def measure(cluster: Cluster, half_done: int) -> dict[str, float]:
    """Latencies in microseconds. The handshakes come all at once, when kvbench is at work."""
    identity, port, hello = cluster.directory / "identity", cluster.resp_port, client_hello()
    command = [BINARIES / "kvbench", "--port", port, "--ca", identity / "certificate.pem", "--cert", identity / "certificate.pem",
               "--key", identity / "key.pem", "--workload", "mixed", "--connections", 16, "--rate", 2_000, "--duration", "4s", "--json"]
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE) as bench, contextlib.ExitStack() as stack:
        time.sleep(1)
        for _ in range(half_done):
            stack.enter_context(socket.create_connection(("127.0.0.1", port), 10)).sendall(hello)
        report = json.loads(bench.communicate()[0])
    assert bench.returncode == 0, report
    return report["latencyMicros"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5, help="the median counts")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (4 * HALF_DONE, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(pathlib.Path(directory, "cluster"), "--secure", "--nodes", "3", "--spares", "0")
        try:
            cluster.up()
            cluster.wait_until_risen()
            rounds = [{count: measure(cluster, count) for count in (0, HALF_DONE)} for _ in range(options.rounds)]
        finally:
            cluster.kvctl("playground", "down")
    print("| half-done handshakes | p50 ms | p99 ms | max ms |\n|---|---|---|---|")
    for count in (0, HALF_DONE):
        print(f"| {count:,} |", *(f"{statistics.median(one[count][name] for one in rounds) / 1_000:.1f} |" for name in ("p50", "p99", "max")))


if __name__ == "__main__":
    main()
