"""What programs do when they meet a form that they do not know: the first release with the store of a later one, and
today's node with a frame."""

import socket
import struct
import subprocess
import time

import pytest
from conftest import BINARIES, Cluster, is_alive
from fake_cluster import HELLO, crc32c, frame, hello

pytestmark = [pytest.mark.fault, pytest.mark.long]

SECTOR = 512


class Log:
    """The newest segment of a log, as LogFormat.swift has it."""

    def __init__(self, directory):
        self.path = max(directory.glob("*.log"))
        self.content = bytearray(self.path.read_bytes())
        self.log, self.segment = struct.unpack_from("<QQ", self.content, 8)
        #: Where each batch begins.
        self.batches = []
        #: Of each group: its replica, and term and index of its last entry.
        self.groups = {}
        offset = SECTOR
        while self.content[offset:offset + 4] == b"RKBT":
            flags, number, _, segment, length = struct.unpack_from("<IQQQI", self.content, offset + 4)
            if flags & 2 or segment != self.segment:
                break
            self.batches.append(offset)
            self.number = number
            self._read(self.content[offset + 48:offset + 48 + length])
            offset += -(-(48 + length) // SECTOR) * SECTOR
        self.end = offset

    def _read(self, records):
        # A running node may be in the midst of writing the batch.
        while len(records) >= 32:
            length, kind, _, _, group, replica = struct.unpack_from("<IBBHII", records)
            if kind == 1:
                self.groups[group] = (replica, *struct.unpack_from("<QQ", records, 16))
            del records[:16 + length]

    def append(self, group, payload):
        """Adds a command to the group's log."""
        replica, term, index = self.groups[group]
        entry = struct.pack("<QQ", term, index + 1) + payload
        record = struct.pack("<IBBHII", len(entry), 1, 1, 0, group, replica) + entry
        head = b"RKBT" + struct.pack("<IQQQIII", 0, self.number + 1, self.log, self.segment, len(record),
                                     crc32c(record), 1)
        batch = head + struct.pack("<I", crc32c(head)) + record
        self.content[self.end:self.end + len(batch)] = batch
        self.path.write_bytes(self.content)


@pytest.fixture
def single(tmp_path, first_release):
    """One released daemon of each kind, and a table with a record."""
    cluster = Cluster(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1", "--groups", "1")
    cluster.binaries = first_release / "programs"
    try:
        cluster.up()
        cluster.redis().execute_command("KV.CREATE", "table")
        cluster.redis().hset("table", "first", "1")
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def log_of(cluster, name):
    return (cluster.directory / "logs" / f"{name}.log").read_text()


def data_of(cluster, name):
    return cluster.directory / name / "data"


def start_again(cluster, name):
    """Starts a daemon; whether it runs a moment later."""
    result = cluster.kvctl("playground", "start", name, "--timeout", "5s")
    time.sleep(0.5)
    return result.returncode == 0 and is_alive(cluster.pid(name))


def test_a_newer_identity_is_refused_before_anything_is_written(single):
    single.kill("node-1")
    data = data_of(single, "node-1")
    identity = data / "identity"
    identity.write_text(identity.read_text().replace("format 1", "format 2") + "level 2\n")
    before = {path: path.read_bytes() for path in data.rglob("*") if path.is_file()}
    assert not start_again(single, "node-1")
    assert "identity is damaged or of another version" in log_of(single, "node-1")
    assert {path: path.read_bytes() for path in data.rglob("*") if path.is_file()} == before


def dials_of_a_node(binaries, directory):
    """How often a node dials in three seconds when its controller says what it does not know."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(20)
        node = subprocess.Popen(
            [binaries / "kvnode", "--name=node-1", f"--data={directory}", "--listen-rpc=127.0.0.1:0",
             f"--controllers=127.0.0.1:{server.getsockname()[1]}"], stderr=subprocess.DEVNULL)
        try:
            server.accept()[0].close()
            server.settimeout(0.2)
            count, end = 0, time.monotonic() + 3
            while time.monotonic() < end:
                try:
                    connection = server.accept()[0]
                except TimeoutError:
                    continue
                with connection:
                    connection.settimeout(1)
                    connection.recv(4096)
                    connection.sendall(frame(HELLO, hello(3, 0, "controller-1")) + frame(99, b""))
                    while connection.recv(4096):
                        pass
                count += 1
            return count
        finally:
            node.kill()
            node.wait()


def test_an_unknown_frame_ends_the_connection_after_growing_pauses(tmp_path):
    assert dials_of_a_node(BINARIES, tmp_path / "today") < 15
