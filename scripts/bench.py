#!/usr/bin/env python3
"""Rangekeeper beside etcd and Valkey or Redis on this machine: rates, latencies, processor time and bytes written.

    make bench ARGS="--rounds 1 --seconds 2 --records 10000"
    scripts/bench.py --servers rangekeeper,redis --shapes 64x1

All servers run at once, on loopback and on the disk of TMPDIR, and are asked one after the other, again and again:
what the others do meanwhile is measured too. Everything ends with this program. A server that is not installed is
left out. docs/benchmarks.md says what the table means.
"""

import argparse
import contextlib
import json
import math
import os
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

REPOSITORY = Path(__file__).resolve().parents[1]
START_TIMEOUT = 60.0
#: Where Debian has the sources of Go libraries.
GO_LIBRARIES = "/usr/share/gocode"
#: The peer that speaks the Redis protocol.
PEER, PEER_PROGRAM = ("Valkey", "valkey-server") if shutil.which("valkey-server") else ("Redis", "redis-server")


class BenchError(Exception):
    """What cannot be done here, in words for a person."""


def say(text: str) -> None:
    print(f"bench: {text}", file=sys.stderr, flush=True)


class Shape(NamedTuple):
    """How requests come."""

    connections: int
    pipeline: int

    @staticmethod
    def parse(text: str) -> "Shape":
        connections, _, pipeline = text.partition("x")
        if not (connections.isdecimal() and pipeline.isdecimal() and int(connections) and int(pipeline)):
            raise argparse.ArgumentTypeError(f"'{text}' is not CONNECTIONSxPIPELINE, such as 64x4")
        return Shape(int(connections), int(pipeline))

    def __str__(self) -> str:
        return (f"{self.connections} connection{'s' * (self.connections > 1)}"
                + f", {self.pipeline} in flight on each" * (self.pipeline > 1))


class Case(NamedTuple):
    workload: str
    shape: Shape


@dataclass
class Measurement:
    throughput: float
    #: Milliseconds.
    p50: float
    p99: float
    #: Microseconds of processor time for one request: of all processes of the server, and of the load generator.
    processor: float
    client: float
    #: Bytes that the disk wrote for each byte of keys and values that was put; None for gets, and without a disk.
    written: float | None


# MARK: Servers


class Server(ABC):
    name: str
    title: str

    def __init__(self, directory: Path, port: int) -> None:
        self.directory = directory / self.name
        self.directory.mkdir()
        self.port = port
        self.started: list[subprocess.Popen[bytes]] = []

    @abstractmethod
    def start(self) -> None:
        """Returns when writes are accepted."""

    @abstractmethod
    def client(self, workload: str) -> list[str]:
        """The load generator, with what makes it speak to this server."""

    def pids(self) -> list[int]:
        return [process.pid for process in self.started]

    def run(self, name: str, *command: object) -> None:
        """Starts a process that ends with this one, however that ends."""
        with (self.directory / f"{name}.log").open("wb") as log:
            self.started.append(subprocess.Popen(
                ["setpriv", "--pdeathsig", "TERM", *map(str, command)], stdin=subprocess.DEVNULL, stdout=log,
                stderr=log, cwd=self.directory, start_new_session=True,
                env={name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}))

    def wait_until(self, is_ready: Callable[[], bool]) -> None:
        deadline = time.monotonic() + START_TIMEOUT
        while True:
            with contextlib.suppress(OSError):
                if is_ready():
                    return
            if time.monotonic() > deadline or any(process.poll() is not None for process in self.started):
                logs = "".join(path.read_text(errors="replace")[-2000:] for path in self.directory.glob("*.log"))
                raise BenchError(f"{self.title} does not start:\n{logs}")
            time.sleep(0.05)

    def stop(self) -> None:
        # Again and again: a playground that is just starting may miss one signal.
        deadline = time.monotonic() + 60
        while left := [process for process in self.started if process.poll() is None]:
            for process in left:
                process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                left[0].wait(0.5)
            if time.monotonic() > deadline:
                say(f"{self.title} does not end: processes {', '.join(str(process.pid) for process in left)}")
                return

    def processor_seconds(self) -> float:
        ticks = 0
        for pid in self.pids():
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")


class Rangekeeper(Server):
    name = "rangekeeper"
    title = "Rangekeeper"
    #: Of `kvctl playground up`.
    flags: Sequence[str] = ()

    def __init__(self, directory: Path, port: int, binaries: Path) -> None:
        super().__init__(directory, port)
        self.binaries = binaries
        self.kvctl = binaries / "kvctl"
        self.cluster = self.directory / "cluster"

    def start(self) -> None:
        self.run("playground", self.kvctl, "playground", "up", "--dir", self.cluster,
                 "--port-base", self.port, "--nodes", 3, "--spares", 0, *self.flags)
        self.wait_until((self.cluster / "playground.json").exists)
        self.wait_until(lambda: subprocess.run(
            [self.kvctl, "cluster", "wait", "--dir", self.cluster, "--timeout", "5s"], capture_output=True,
            check=False).returncode == 0)

    def pids(self) -> list[int]:
        return list(pids_of(json.loads((self.cluster / "playground.json").read_text())))

    def client(self, workload: str) -> list[str]:
        return [str(self.binaries / "kvbench"), "--port", str(self.port), "--command", "hset"]


class BaselineRangekeeper(Rangekeeper):
    """Another build, measured with this build's load generator."""

    name = "rangekeeper-baseline"
    title = "Rangekeeper, baseline"

    def __init__(self, directory: Path, port: int, binaries: Path, baseline: Path) -> None:
        super().__init__(directory, port, binaries)
        self.kvctl = baseline / "kvctl"


class OpenRangekeeper(Rangekeeper):
    name = "rangekeeper-open"
    title = "Rangekeeper, plain text"
    flags = ("--open",)


class SecureRangekeeper(Rangekeeper):
    name = "rangekeeper-secure"
    title = "Rangekeeper, TLS everywhere"
    flags = ("--secure",)

    def client(self, workload: str) -> list[str]:
        identity = self.cluster / "identity"
        certificate = str(identity / "certificate.pem")
        return [*super().client(workload), "--ca", certificate, "--cert", certificate, "--key",
                str(identity / "key.pem")]


class BackedUpRangekeeper(Rangekeeper):
    name = "rangekeeper-backup"
    title = "Rangekeeper, data backed up"

    def __init__(self, directory: Path, port: int, binaries: Path) -> None:
        super().__init__(directory, port, binaries)
        self.backup = self.directory / "backup"
        self.flags = ("--data-backup-to", str(self.backup))

    def stored(self) -> int:
        """Bytes of the backup, once it has everything that was put."""
        subprocess.run([self.kvctl, "backup", "now", "--scope", "data", "--dir", self.cluster], capture_output=True,
                       check=True)
        return sum(path.stat().st_size for path in self.backup.rglob("*") if path.is_file())


def pids_of(value: Any) -> Iterator[int]:
    """Every `pid` in the playground's description of itself."""
    if isinstance(value, dict):
        if isinstance(value.get("pid"), int):
            yield value["pid"]
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from pids_of(item)


class Etcd(Server):
    name = "etcd"
    title = "etcd, 3 members"

    def __init__(self, directory: Path, port: int, generator: Path) -> None:
        super().__init__(directory, port)
        self.generator = generator
        self.endpoints = [f"127.0.0.1:{port + member}" for member in range(3)]

    def start(self) -> None:
        peers = [f"http://127.0.0.1:{self.port + 3 + member}" for member in range(3)]
        cluster = ",".join(f"m{member}={peer}" for member, peer in enumerate(peers))
        for member, (endpoint, peer) in enumerate(zip(self.endpoints, peers, strict=True)):
            self.run(f"m{member}", "etcd", "--name", f"m{member}", "--data-dir", self.directory / f"m{member}",
                     "--listen-client-urls", f"http://{endpoint}", "--advertise-client-urls", f"http://{endpoint}",
                     "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                     "--initial-cluster", cluster, "--quota-backend-bytes", 8 << 30, "--log-level", "error")
        self.wait_until(lambda: subprocess.run(
            [*self.client("get"), "--requests", "1", "--connections", "1"], capture_output=True,
            check=False).returncode == 0)

    def client(self, workload: str) -> list[str]:
        return [str(self.generator), "--endpoints", ",".join(self.endpoints)]


class Redis(Server):
    """Every write is synced before it is answered."""

    name = "redis"
    title = f"{PEER}, standalone"
    replicas = 0

    def __init__(self, directory: Path, port: int, binaries: Path) -> None:
        super().__init__(directory, port)
        self.binaries = binaries

    def start(self) -> None:
        for number in range(self.replicas + 1):
            place = self.directory / str(number)
            place.mkdir()
            self.run(f"redis-{number}", PEER_PROGRAM, "--port", self.port + number, "--bind", "127.0.0.1",
                     "--dir", place, "--save", "", "--appendonly", "yes", "--appendfsync", "always",
                     *(["--replicaof", "127.0.0.1", self.port] if number else []))
        self.wait_until(lambda: self.ask("INFO replication").count("state=online") == self.replicas)

    def ask(self, command: str) -> str:
        with socket.create_connection(("127.0.0.1", self.port), 5) as connection:
            connection.sendall(f"{command}\r\nQUIT\r\n".encode())
            answer = b"".join(iter(lambda: connection.recv(65536), b""))
        if not answer.startswith(b"$"):
            raise OSError("not yet")
        return answer.decode()

    def client(self, workload: str) -> list[str]:
        wait = ["--wait", "1"] if self.replicas and workload != "get" else []
        return [str(self.binaries / "kvbench"), "--port", str(self.port), "--command", "set", *wait]


class ReplicatedRedis(Redis):
    name = "redis-wait"
    title = f"{PEER}, 2 replicas, WAIT 1 0"
    replicas = 2


def build_etcd_bench() -> Path:
    """etcd's own client is in Go; what it needs comes from Debian, nothing from the network."""
    program = REPOSITORY / ".build/etcd-bench"
    if not shutil.which("go"):
        raise BenchError("there is no Go to build its client with: install golang-go golang-etcd-server-dev")
    environment = {"GO111MODULE": "off", "GOPATH": GO_LIBRARIES, "GOFLAGS": "", **os.environ}
    done = subprocess.run(["go", "build", "-o", program, "."], cwd=REPOSITORY / "scripts/etcd-bench",
                          env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError("its client does not build; golang-etcd-server-dev has what it needs:\n"
                         + done.stderr.strip())
    return program


def find(program: str, package: str) -> None:
    if not shutil.which(program):
        raise BenchError(f"there is no {program}: install {package}")


def make_server(name: str, directory: Path, port: int, binaries: Path, baseline: Path | None) -> Server:
    if baseline and name == BaselineRangekeeper.name:
        return BaselineRangekeeper(directory, port + 400, binaries, baseline.resolve())
    for place, kind in enumerate((Rangekeeper, OpenRangekeeper, SecureRangekeeper, BackedUpRangekeeper)):
        if name == kind.name:
            return kind(directory, port + 100 * place, binaries)
    if name == Etcd.name:
        find("etcd", "etcd-server")
        return Etcd(directory, port + 70, build_etcd_bench())
    find(PEER_PROGRAM, "redis-server")
    if name == Redis.name:
        return Redis(directory, port + 80, binaries)
    return ReplicatedRedis(directory, port + 90, binaries)


USUAL_SERVERS = (Rangekeeper.name, Etcd.name, Redis.name, ReplicatedRedis.name)
SERVERS = (*USUAL_SERVERS, OpenRangekeeper.name, SecureRangekeeper.name, BackedUpRangekeeper.name)


# MARK: The machine itself


def fdatasync_time(directory: Path) -> float:
    """Median milliseconds to write and sync 512 bytes within a file that is as long already."""
    times = []
    with tempfile.TemporaryFile(dir=directory) as file:
        file.write(bytes(512 * 400))
        file.flush()
        os.fsync(file.fileno())
        for number in range(400):
            began = time.perf_counter()
            os.pwrite(file.fileno(), b"x" * 512, 512 * number)
            os.fdatasync(file.fileno())
            times.append(time.perf_counter() - began)
    return statistics.median(times) * 1e3


def round_trip_time() -> float:
    """Median milliseconds until 100 bytes are back from another process by TCP on loopback."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        child = os.fork()
        if child == 0:
            with contextlib.suppress(BaseException):
                peer, _ = listener.accept()
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while data := peer.recv(4096):
                    peer.sendall(data)
            os._exit(0)
        times = []
        try:
            with socket.create_connection(listener.getsockname(), 5) as connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for _ in range(2000):
                    began = time.perf_counter()
                    connection.sendall(b"x" * 100)
                    connection.recv(4096)
                    times.append(time.perf_counter() - began)
        finally:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
    return statistics.median(times) * 1e3


def disk_written(directory: Path) -> int | None:
    """Bytes that the disk of `directory` wrote so far, for whomever; None when no disk is behind it. What /proc says
    of a process is of no use: a write into the midst of a large page counts as all of that page."""
    device = directory.stat().st_dev
    try:
        fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    except OSError:
        return None
    return int(fields[6]) * 512


# MARK: Measuring


def client_seconds() -> float:
    """Processor time of the load generators that have ended. Servers end later."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@dataclass
class Bench:
    options: argparse.Namespace
    directory: Path
    servers: list[Server] = field(default_factory=list)
    results: dict[tuple[Case, str], list[Measurement]] = field(default_factory=dict)
    syncs: list[float] = field(default_factory=list)
    round_trips: list[float] = field(default_factory=list)
    #: Processors that the servers took which were not asked.
    others: list[float] = field(default_factory=list)
    #: Bytes of keys and values that each server was given, those of the first records included.
    put: Counter[str] = field(default_factory=Counter)
    has_errors: bool = False

    def start(self, stack: contextlib.ExitStack) -> None:
        for name in self.options.servers + [BaselineRangekeeper.name] * bool(self.options.baseline):
            try:
                server = make_server(name, self.directory, self.options.port_base, self.options.binaries,
                                     self.options.baseline)
            except BenchError as error:
                say(f"{name} is left out: {error}")
                continue
            stack.callback(server.stop)
            say(f"{server.title}: start, and {self.options.records:,} records")
            server.start()
            self.ask(server, "load", Shape(64, 4))
            self.servers.append(server)

    def ask(self, server: Server, workload: str, shape: Shape, *flags: str) -> dict[str, Any]:
        """A run of the load generator."""
        done = subprocess.run(
            [*server.client(workload), "--workload", workload, "--connections", str(shape.connections), "--pipeline",
             str(shape.pipeline), "--records", str(self.options.records), "--value-bytes",
             str(self.options.value_bytes), "--json", *flags],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if not done.stdout:
            raise BenchError(f"{server.title}: {done.stderr.strip()}")
        report: dict[str, Any] = json.loads(done.stdout)
        if workload != "get":
            self.put[server.name] += report["requests"] * self.record_bytes()
        if done.returncode:
            self.has_errors = True
            say(f"{server.title}, {workload}: {report['errors']} {done.stderr.strip()}")
        return report

    def record_bytes(self) -> int:
        return 16 + int(self.options.value_bytes)

    def measure(self, case: Case, server: Server) -> None:
        before = [each.processor_seconds() for each in self.servers]
        client, written = client_seconds(), disk_written(self.directory)
        report = self.ask(server, case.workload, case.shape, "--duration", f"{self.options.seconds}s",
                          "--seed", str(len(self.syncs)))
        spent = {each.name: each.processor_seconds() - was for each, was in zip(self.servers, before, strict=True)}
        own = spent.pop(server.name)
        self.others.append(sum(spent.values()) / report["seconds"])
        latency = report["latencyMicros"]
        count = max(1, report["requests"])
        result = Measurement(
            throughput=report["throughput"], p50=latency["p50"] / 1e3, p99=latency["p99"] / 1e3,
            processor=own * 1e6 / count, client=(client_seconds() - client) * 1e6 / count, written=None)
        if case.workload == "put" and written is not None:
            put = count * self.record_bytes()
            result.written = ((disk_written(self.directory) or 0) - written) / put
        self.results.setdefault((case, server.name), []).append(result)

    def cases(self) -> Iterator[Case]:
        for shape in self.options.shapes:
            yield Case("put", shape)
            if shape != Shape(1, 1):
                yield Case("get", shape)

    def run(self) -> None:
        for number in range(self.options.rounds):
            say(f"round {number + 1} of {self.options.rounds}")
            self.syncs.append(fdatasync_time(self.directory))
            self.round_trips.append(round_trip_time())
            # Each begins as often as the others.
            turn = number % len(self.servers)
            for case in self.cases():
                for server in self.servers[turn:] + self.servers[:turn]:
                    self.measure(case, server)


# MARK: Tables


def spread(values: Sequence[float], form: str) -> str:
    """The median, and between what all values lie."""
    middle = format(statistics.median(values), form)
    if len(values) == 1:
        return middle
    return f"{middle} ({format(min(values), form)}-{format(max(values), form)})"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """As Markdown that is aligned for the terminal."""
    lines = [head, *rows]
    widths = [max(len(line[column]) for line in lines) for column in range(len(head))]
    text = ["| " + " | ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)) + " |"
            for line in lines]
    text.insert(1, "|" + "|".join("-" * (width + 2) for width in widths) + "|")
    return "\n".join(text)


def main_table(bench: Bench) -> str:
    rows = []
    first = bench.servers[0]
    for case in bench.cases():
        ours = bench.results[case, first.name]
        for server in bench.servers:
            results = bench.results[case, server.name]
            written = [result.written for result in results if result.written is not None]
            ratio = "-"
            if server is not first:
                ratio = spread([our.throughput / max(1e-9, result.throughput)
                                for our, result in zip(ours, results, strict=True)], ".2f")
            rows.append([
                f"{case.workload}, {case.shape}", server.title, spread([r.throughput for r in results], ",.0f"),
                spread([r.p50 for r in results], ".2f"), spread([r.p99 for r in results], ".2f"),
                spread([r.processor for r in results], ".0f"),
                spread([r.client for r in results], ".0f"), spread(written, ".0f") if written else "-", ratio])
    return table(["requests", "server", "in a second", "p50 ms", "p99 ms", "CPU us for one", "load generator's",
                  "bytes written per byte put", f"rate of {first.title} to it"], rows)


def mean_ratio(pairs: Iterable[tuple[float, float]]) -> str:
    """The geometric mean, and two standard errors of it: with many short rounds a small cost shows on a restless machine."""
    logarithms = [math.log(max(1e-9, one) / max(1e-9, other)) for one, other in pairs]
    mean = math.exp(statistics.mean(logarithms))
    if len(logarithms) == 1:
        return f"{mean:.2f}"
    return f"{mean:.2f} ± {2 * mean * statistics.stdev(logarithms) / math.sqrt(len(logarithms)):.2f}"


def cost_table(bench: Bench) -> str | None:
    """Other kinds of Rangekeeper against the first one."""
    kinds = [server for server in bench.servers if isinstance(server, Rangekeeper)]
    rows = []
    for case in bench.cases():
        for kind in kinds[1:]:
            rounds = list(zip(bench.results[case, kind.name], bench.results[case, kinds[0].name], strict=True))
            rows.append([f"{case.workload}, {case.shape}", kind.title,
                         mean_ratio((one.throughput, other.throughput) for one, other in rounds),
                         mean_ratio((one.p99, other.p99) for one, other in rounds)])
    return table(["requests", f"against {kinds[0].title}", "rate", "p99"], rows) if rows else None


def backup_line(bench: Bench) -> str | None:
    for server in bench.servers:
        if isinstance(server, BackedUpRangekeeper):
            put = bench.put[server.name]
            try:
                return f"the backup has {server.stored() / put:.2f} bytes for each of {put:,} that were put"
            except (subprocess.CalledProcessError, OSError) as error:
                return f"the size of the backup is not known: {error}"
    return None


def machine_lines(bench: Bench) -> Iterator[str]:
    sync, trip = statistics.median(bench.syncs), statistics.median(bench.round_trips)
    yield f"fdatasync of 512 bytes: {spread(bench.syncs, '.3f')} ms; round trip on loopback: " \
        f"{spread(bench.round_trips, '.3f')} ms"
    single = Case("put", Shape(1, 1))
    floor = sync + 2 * trip
    times = [f"{server.title} {statistics.median(r.p50 for r in bench.results[single, server.name]) / floor:.1f}"
             for server in bench.servers if (single, server.name) in bench.results]
    if times:
        yield f"p50 of a put over 1 connection to one fdatasync and four hops ({floor:.3f} ms): {'; '.join(times)}"
    yield f"servers that were not asked took {spread(bench.others, '.2f')} processors; load average " \
        f"{os.getloadavg()[1]:.1f}, this run included"


def usual_table(bench: Bench) -> str | None:
    """What redis-benchmark measures by itself, on both."""
    ports = {server.name: server.port for server in bench.servers}
    count = bench.options.redis_benchmark
    if not (count and Rangekeeper.name in ports and Redis.name in ports and shutil.which("redis-benchmark")):
        return None
    rates: dict[str, list[float]] = {}
    for name in (Rangekeeper.name, Redis.name):
        say(f"redis-benchmark, {name}")
        done = subprocess.run(
            ["redis-benchmark", "-p", str(ports[name]), "-t", "ping,set,get,incr,mset,hset", "-n", str(count), "--csv"],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True)
        for line in done.stdout.splitlines()[1:]:
            test, rate = line.strip('"').split('","')[:2]
            rates.setdefault(test, []).append(float(rate))
    return table(["redis-benchmark", "Rangekeeper/s", f"{PEER}/s", "ratio"],
                 ([test, f"{ours:,.0f}", f"{theirs:,.0f}", f"{ours / theirs:.2f}"]
                  for test, (ours, theirs) in rates.items()))


# MARK: The command line


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    def above_zero(text: str) -> int:
        if not text.isdecimal() or int(text) == 0:
            raise argparse.ArgumentTypeError(f"'{text}' is not a number above 0")
        return int(text)

    def names(text: str) -> list[str]:
        for name in text.split(","):
            if name not in SERVERS:
                raise argparse.ArgumentTypeError(f"'{name}' is none of {', '.join(SERVERS)}")
        return [name for name in SERVERS if name in text.split(",")]

    def shapes(text: str) -> list[Shape]:
        return [Shape.parse(part) for part in text.split(",")]

    environment = os.environ
    usual_shapes = "1x1,64x1,64x4"
    if "CONNECTIONS" in environment or "PIPELINE" in environment:
        usual_shapes = f"{environment.get('CONNECTIONS', 64)}x{environment.get('PIPELINE', 1)}"
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="SECONDS_EACH, RECORDS, PORT_BASE, CONNECTIONS and PIPELINE in the environment are other defaults.")
    parser.add_argument("--binaries", type=Path, default=REPOSITORY / ".build/release", metavar="DIR")
    parser.add_argument("--baseline", type=Path, metavar="DIR",
                        help="also measure the kvctl and daemons in DIR, such as those of the last release")
    parser.add_argument("--servers", type=names, default=",".join(USUAL_SERVERS), metavar="NAME,...",
                        help=f"of {', '.join(SERVERS)}; default: %(default)s")
    parser.add_argument("--shapes", type=shapes, default=usual_shapes, metavar="CxP,...",
                        help="connections, and requests in flight on each; default: %(default)s")
    parser.add_argument("--rounds", type=above_zero, default=3, metavar="N", help="default: 3")
    parser.add_argument("--seconds", type=above_zero, default=environment.get("SECONDS_EACH", "5"), metavar="N",
                        help="of each measurement; default: %(default)s")
    parser.add_argument("--records", type=above_zero, default=environment.get("RECORDS", "100000"), metavar="N",
                        help="default: %(default)s")
    parser.add_argument("--value-bytes", type=above_zero, default=100, metavar="N", help="default: %(default)s")
    parser.add_argument("--redis-benchmark", type=int, default=50000, metavar="N",
                        help="requests of each of its tests, 0 for none; default: %(default)s")
    parser.add_argument("--port-base", type=above_zero, default=environment.get("PORT_BASE", "17600"), metavar="PORT",
                        help="the first of 500 ports; default: %(default)s")
    return parser.parse_args(arguments)


def stop_in_order(number: int, _frame: object) -> None:
    raise SystemExit(128 + number)


def main() -> int:
    options = parse(sys.argv[1:])
    options.binaries = options.binaries.resolve()
    for program in ("kvctl", "kvbench"):
        if not (options.binaries / program).exists():
            say(f"there is no {options.binaries / program}: build first (make build)")
            return 1
    if options.baseline and not (options.baseline / "kvctl").exists():
        say(f"--baseline: there is no {options.baseline / 'kvctl'}")
        return 1
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, stop_in_order)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rangekeeper-bench.")))
        bench = Bench(options, directory)
        try:
            bench.start(stack)
            if not bench.servers:
                raise BenchError("there is nothing to measure")
            bench.run()
            more = cost_table(bench), backup_line(bench), usual_table(bench)
        except BenchError as error:
            say(str(error))
            return 1
    print(f"{options.rounds} round{'s' * (options.rounds > 1)} of {options.seconds} s, {options.records:,} records of {options.value_bytes} bytes, "
          f"{os.cpu_count()} processors: median (least-most)\n")
    print(main_table(bench), *machine_lines(bench), *filter(None, more), sep="\n\n")
    return int(bench.has_errors)


if __name__ == "__main__":
    sys.exit(main())
