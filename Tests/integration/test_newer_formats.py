"""What the first release does when it meets a form that it does not know: the reactions in
Tests/formats.json that matter most, shown on its programs. A cluster of one replica of everything commits
whatever is in its logs, so what a later version would have logged is added there."""

import socket
import struct
import subprocess
import time

import pytest
from conftest import BINARIES, Cluster, is_alive, wait_for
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

    def rename_last_batch(self, magic):
        """Gives the last batch another magic, with the right checksum."""
        at = self.batches[-1]
        self.content[at:at + 4] = magic
        self.content[at + 44:at + 48] = struct.pack("<I", crc32c(bytes(self.content[at:at + 44])))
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


def disk_failures(cluster):
    return [line for line in log_of(cluster, "node-1").splitlines() if '"event":"disk_failed"' in line]


def data_of(cluster, name):
    return cluster.directory / name / "data"


def start_again(cluster, name):
    """Starts a daemon; whether it runs a moment later."""
    result = cluster.kvctl("playground", "start", name, "--timeout", "5s")
    time.sleep(0.5)
    return result.returncode == 0 and is_alive(cluster.pid(name))


def test_a_batch_with_another_magic_is_cut_off(single):
    """With the acknowledged write in it, and without a word."""
    client = single.redis()
    client.hset("table", "last", "1")
    single.kill("node-1")
    log = Log(data_of(single, "node-1") / "log")
    log.rename_last_batch(b"RKBU")
    assert start_again(single, "node-1")
    assert b"RKBU" not in log.path.read_bytes()
    assert client.hget("table", "first") == b"1"
    assert client.hget("table", "last") is None


def test_an_unknown_operation_ends_the_disk_for_good(single):
    single.kill("node-1")
    shard, = single.json("shards", "table")["shards"]
    operation = struct.pack("<IIIBBHII", shard["group"], shard["id"], shard["epoch"], 99, 0, 0, 0, 0)
    Log(data_of(single, "node-1") / "log").append(
        shard["group"], struct.pack("<QIII", 1 << 62, 0, 1, 1) + operation)
    for count in (1, 2):
        single.kvctl("playground", "start", "node-1", "--timeout", "2s")
        wait_for(lambda count=count: len(disk_failures(single)) == count, what="the end of the disk")
        single.kill("node-1")
    assert all("operation code 99" in line for line in disk_failures(single))


def test_an_unknown_metadata_record_ends_who_comes_to_act(single):
    single.kill("controller-1")
    key, value = b"user/somebody", b""
    change = struct.pack("<BI", 1, len(key)) + key + struct.pack("<I", len(value)) + value + bytes(8)
    Log(data_of(single, "controller-1") / "quorum/log").append(1, b"\1" + struct.pack("<II", 0, 1) + change)
    for _ in range(2):
        assert not start_again(single, "controller-1")
    assert "metadata record user/somebody: not a record of this version" in log_of(single, "controller-1")


def test_an_unknown_metadata_command_ends_every_controller(single):
    single.kill("controller-1")
    Log(data_of(single, "controller-1") / "quorum/log").append(1, b"\x63")
    for _ in range(2):
        assert not start_again(single, "controller-1")
    assert "metadata command of kind 99" in log_of(single, "controller-1")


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


def test_an_unknown_frame_ends_the_connection_over_and_over(tmp_path, first_release):
    """Today's nodes do so after growing pauses."""
    assert dials_of_a_node(first_release / "programs", tmp_path / "before") > 50
    assert dials_of_a_node(BINARIES, tmp_path / "today") < 15
