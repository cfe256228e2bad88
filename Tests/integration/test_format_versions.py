"""The level in force: who hears of it, and what keeps a program from data that it does not know."""

import signal
import socket
import struct
import subprocess
import time
from base64 import b64decode, b64encode

import pytest
from conftest import BINARIES, free_port_base, run, wait_for
from fake_cluster import CLUSTER, HELLO, HIGHEST, LOWEST, blob, crc32c, frame, hello
from fake_controller import FakeController
from test_controllers import NAMES, Controllers
from test_etcd import ETCD, Etcd
from test_metrics import value

REGISTER, REGISTERED, GOODBYE, STANDING = 7, 8, 17, 40
EXIT_REFUSED, EXIT_STORAGE, EXIT_CONFIGURATION = 7, 65, 78


def files(directory):
    return {path.relative_to(directory): path.stat().st_mtime_ns for path in directory.rglob("*")}


def identity(directory):
    return dict(line.split(" ", 1) for line in (directory / "identity").read_text().splitlines())


class Controller:
    """One that acts, for one node at a time, and says which level is in force."""

    def __init__(self, level):
        self.level = level
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(30)
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"

    def read(self):
        """The levels in the header, the kind and the body of the next frame."""
        head = self.stream.read(12)
        count, _, kind, _, highest, lowest = struct.unpack("<IIBBBB", head)
        return (lowest, highest), kind, self.stream.read(count)

    def take_in(self):
        """Admits the node that dials; returns the levels that it says."""
        self.connection, _ = self.listener.accept()
        self.connection.settimeout(30)
        self.stream = self.connection.makefile("rb")
        levels, kind, _ = self.read()
        assert kind == HELLO
        self.connection.sendall(frame(HELLO, hello(3, 0, "controller-1")))
        self.connection.sendall(frame(
            STANDING, b"\1" + blob("controller-1") + blob(self.address)
            + struct.pack("<QBQ", 5, self.level, 0)))
        while self.read()[1] != REGISTER:
            pass
        self.connection.sendall(frame(REGISTERED, struct.pack("<IQQ", 1, CLUSTER, 5)))
        return levels

    def hang_up(self):
        self.stream.close()
        self.connection.close()

    def close(self):
        self.hang_up()
        self.listener.close()


def test_a_node_marks_its_disks_before_a_level_counts(tmp_path):
    directories = [tmp_path / "a", tmp_path / "b"]
    controller = Controller(level=LOWEST)
    arguments = ["--name=n", f"--data={directories[0]},{directories[1]}",
                 f"--listen-rpc=127.0.0.1:{free_port_base()}", f"--controllers={controller.address}"]

    def start():
        return subprocess.Popen([BINARIES / "kvnode", *arguments], stderr=subprocess.DEVNULL,
                                stdout=subprocess.DEVNULL)

    def stop(node):
        node.send_signal(signal.SIGTERM)
        assert node.wait(30) == 0

    node = start()
    try:
        assert controller.take_in() == (LOWEST, HIGHEST)
        wait_for(lambda: (directories[1] / "identity").exists(), what="an identity")
        assert identity(directories[1]).items() >= {
            "format": "2", "node": "1", "cluster": f"{CLUSTER:016x}", "disk": "1", "disks": "2", "level": str(LOWEST),
            "in-force": str(LOWEST)}.items()
        controller.hang_up()
        controller.level = HIGHEST
        controller.take_in()
        wait_for(lambda: all(identity(directory)["in-force"] == str(HIGHEST) for directory in directories),
                 what="the marks")
        assert [identity(directory)["level"] for directory in directories] == [str(HIGHEST)] * 2
        stop(node)
        # It needs no controller to know.
        controller.level = LOWEST
        node = start()
        assert controller.take_in() == (HIGHEST, HIGHEST)
        time.sleep(0.5)
        assert identity(directories[0])["level"] == str(HIGHEST), "the level fell"
        stop(node)
    finally:
        node.kill()
        node.wait()
        controller.close()


@pytest.mark.parametrize("newer", [0, 1])
def test_a_node_leaves_data_of_a_newer_program_alone(tmp_path, newer):
    directories = [tmp_path / "a", tmp_path / "b"]
    for number, directory in enumerate(directories):
        directory.mkdir()
        level, version = (9, "0.9.0") if number == newer else (LOWEST, "0.5.0")
        mark = f"format 2\nlevel {level}\nversion {version}\nin-force {level}\n"
        (directory / "identity").write_text(
            f"{mark}node 1\ncluster {CLUSTER:016x}\ndisk {number}\ndisks 2\n")
    before = files(tmp_path)
    result = run("kvnode", "--name=n", f"--data={directories[0]},{directories[1]}",
                 f"--listen-rpc=127.0.0.1:{free_port_base()}", "--controllers=127.0.0.1:1")
    assert result.returncode == EXIT_CONFIGURATION, result
    said = result.stdout + result.stderr
    assert f"{directories[newer]} was written at format version 9 by 0.9.0; this is " in said
    assert "Install 0.9.0 or later. Nothing was changed." in said
    assert files(tmp_path) == before


def test_a_controller_leaves_metadata_of_a_newer_program_alone(tmp_path):
    quorum = tmp_path / "data" / "quorum"
    quorum.mkdir(parents=True)
    body = (b"RKQRUM02" + struct.pack("<QI", CLUSTER, 1) + blob("c")
            + blob(struct.pack("<B", 9) + blob("0.9.0")))
    (quorum / "identity").write_bytes(body + struct.pack("<I", crc32c(body)))
    before = files(tmp_path)
    result = run("kvcontrollerd", "--name=c", f"--data={tmp_path / 'data'}",
                 f"--listen-rpc=127.0.0.1:{free_port_base()}")
    assert result.returncode == EXIT_CONFIGURATION, result
    assert f"{quorum} was written at format version 9 by 0.9.0; this is " in result.stdout + result.stderr
    assert files(tmp_path) == before


def sealed(magic, body=b""):
    """A file of a controller, with the right checksum."""
    return magic + body + struct.pack("<I", crc32c(magic + body))


def segment(version):
    """The first segment of a log, without a batch."""
    head = sealed(b"RKLG", struct.pack("<IQQQ", version, 7, 1, 1))
    return head.ljust(512, b"\0")


COPY = {"quorum/identity": sealed(b"RKQRUM02", struct.pack("<QI", CLUSTER, 1) + blob("c") + blob(bytes([LOWEST]) + blob("0.5.0")))}


@pytest.mark.parametrize(("program", "others", "name", "content", "versions"), [
    ("kvnode", {}, "log/0000000000000001.log", segment(2), (2, 1)),
    ("kvcontrollerd", {}, "home", sealed(b"RKHOME02"), (2, 1)),
    ("kvcontrollerd", {}, "quorum/identity", sealed(b"RKQRUM03"), (3, 2)),
    ("kvcontrollerd", COPY, "quorum/snapshot-0000000000000001", sealed(b"RKQSNP02"), (2, 1)),
    ("kvcontrollerd", COPY, "quorum/log/0000000000000001.log", segment(2), (2, 1)),
], ids=["log", "home", "identity", "snapshot", "metadata-log"])
def test_a_file_of_a_later_version_is_left_alone(tmp_path, program, others, name, content, versions):
    data = tmp_path / "data"
    for place, written in {**others, name: content}.items():
        (data / place).parent.mkdir(parents=True, exist_ok=True)
        (data / place).write_bytes(written)
    before = files(tmp_path)

    def start():
        result = run(program, "--name=c", f"--data={data}", f"--listen-rpc=127.0.0.1:{free_port_base()}",
                     *["--controllers=127.0.0.1:1"] * (program == "kvnode"))
        return result.returncode, result.stdout + result.stderr

    code, said = start()
    assert code == EXIT_CONFIGURATION, said
    assert f"{data / name} was written by a later version, in format {versions[0]}; this is " in said
    assert f", which supports formats up to {versions[1]}. Install the later version. Nothing was changed." in said
    assert files(tmp_path) == before
    # Without the right checksum nothing tells a version from a flipped bit.
    at = 4 if content.startswith(b"RKLG") else 7
    (data / name).write_bytes(content[:at] + bytes([content[at] ^ 4]) + content[at + 1:])
    code, said = start()
    assert code == EXIT_STORAGE and str(data / name) in said and "damaged" in said, said


def test_a_later_form_of_an_identity_is_left_alone(tmp_path):
    (tmp_path / "identity").write_text("format 3\n")
    result = run("kvnode", "--name=n", f"--data={tmp_path}", "--controllers=127.0.0.1:1",
                 f"--listen-rpc=127.0.0.1:{free_port_base()}")
    assert result.returncode == EXIT_CONFIGURATION, result
    assert "in format 3; this is " in result.stdout + result.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["identity"]


def test_a_backup_of_a_later_version_is_named(tmp_path):
    head = b"RKBBKP03" + struct.pack("<BQQQQQI", 1, CLUSTER, 1, 1, 1, 0, 0)
    (tmp_path / f"snapshot-{1:016x}-{1:016x}.rkb").write_bytes(sealed(head))
    for question in ("show", "verify"):
        result = run("kvctl", "backup", question, "--from", tmp_path)
        assert result.returncode == EXIT_CONFIGURATION, result
        assert "was written by a later version, in format 3" in result.stderr


@pytest.mark.skipif(ETCD is None, reason="etcd is not installed (see: make deps)")
def test_a_controller_looks_into_etcd_before_it_makes_a_directory(tmp_path):
    etcd = Etcd(tmp_path / "etcd", members=1)
    try:
        etcd.leader()
        head = struct.pack("<BQQQQII", 2, 1, 1, 1, 0, 0, 0) + blob(struct.pack("<B", 9) + blob("0.9.0"))
        etcd.ask(0, "kv/put", {"key": b64encode(b"rangekeeper/head").decode(),
                               "value": b64encode(head).decode()})
        result = run("kvcontrollerd", "--name=c", f"--data={tmp_path / 'data'}", "--metadata=etcd",
                     f"--etcd-endpoints={etcd.endpoints}", f"--listen-rpc=127.0.0.1:{free_port_base()}")
    finally:
        etcd.close()
    assert result.returncode == EXIT_CONFIGURATION, result
    said = result.stdout + result.stderr
    assert "the metadata in etcd was written at format version 9 by 0.9.0; this is " in said
    assert not (tmp_path / "data").exists()


def scripted(phase, summary, up=True):
    """An answer of `upgrade.status` with one node, which is in nobody's way."""
    node = {"name": "node-1", "kind": "node", "version": "0.6.0", "lowest": LOWEST, "highest": HIGHEST, "up": up,
            "acting": False, "obstacle": None}
    return {"summary": summary, "level": LOWEST, "next": HIGHEST, "phase": phase, "risesAt": None, "daemons": [node]}


def test_a_daemon_that_is_down_is_not_called_ready():
    with FakeController(upgrade_status=scripted("done", f"level {HIGHEST} is in force", up=False)) as fake:
        assert run("kvctl", "upgrade", "status", *fake.flags).stdout.splitlines()[2].split()[-1] == "down"


def test_the_end_of_a_hold_tells_what_comes_next():
    """The controller finds out at its next look."""
    answers = iter([scripted("held", "is kept"), scripted("mixed", "1 of 1 daemons"), scripted("waiting", "in 24 h")])
    with FakeController(upgrade_status=lambda _: next(answers), config_set={}) as fake:
        ended = run("kvctl", "upgrade", "hold", "--end", *fake.flags)
    assert (ended.returncode, ended.stdout) == (0, "in 24 h\n"), ended


class Risen(Controllers):
    """Three controllers, and what their disks say."""

    def upgrade(self, verb, *flags):
        result = self.kvctl("upgrade", verb, *flags)
        return result.returncode, result.stdout + result.stderr

    def phase(self):
        return self.json("upgrade", "status")["phase"]

    def node_marks(self):
        return {identity(self.directory / name / "data")["level"]
                for name in self.daemons if name.startswith("node")}

    def controller_marks(self):
        """None of a controller whose copy is being made."""
        files = [self.directory / name / "data/quorum/identity" for name in NAMES]
        return {file.read_bytes()[:8] if file.exists() else None for file in files}


@pytest.fixture(params=["embedded", "etcd"])
def cluster(request, tmp_path):
    """It does not run yet."""
    if request.param == "etcd" and ETCD is None:
        pytest.skip("etcd is not installed (see: make deps)")
    cluster = Risen(tmp_path / "cluster", "--controllers", "3", "--metadata", request.param)
    cluster.is_embedded = request.param == "embedded"
    yield cluster
    cluster.kvctl("playground", "down")


def test_a_new_cluster_comes_to_the_highest_level_by_itself(cluster):
    cluster.up()
    cluster.wait_until_risen()
    assert cluster.json("upgrade", "status")["level"] == HIGHEST
    assert cluster.node_marks() == {str(HIGHEST)}
    if cluster.is_embedded:
        assert cluster.controller_marks() == {b"RKQRUM02"}
    assert "upgrade:" not in cluster.kvctl("status").stdout


@pytest.mark.extended_cases("etcd")
def test_an_upgrade_is_held_finished_and_stays(cluster, latest_release):
    cluster.up_after(latest_release)
    cluster.wait_for_members(*NAMES)
    wait_for(lambda: cluster.phase() == "waiting", what="that all daemons are known")
    code, said = cluster.upgrade("status")
    assert code == 0 and f"version {HIGHEST} will be finalized in 24 h" in said and "ready" in said, said
    assert f"upgrade: cluster format version {LOWEST};" in cluster.kvctl("status").stdout
    code, said = cluster.upgrade("hold")
    assert code == 0 and cluster.phase() == "held", said
    code, said = cluster.upgrade("finalize", "--yes")
    assert code == EXIT_REFUSED and "kvctl upgrade hold --end" in said, said
    assert cluster.upgrade("hold", "--end")[0] == 0
    code, said = cluster.upgrade("finalize")
    assert code == EXIT_REFUSED and "no daemon can roll back" in said and "--yes" in said, said
    cluster.kill("node-3")
    wait_for(lambda: "down" in str(cluster.json("upgrade", "status")), what="the end of node-3")
    code, said = cluster.upgrade("finalize", "--yes")
    assert code == EXIT_REFUSED and "node-3 (down: start it, or kvctl replace node-3)" in said, said
    assert cluster.node_marks() == {str(LOWEST)}
    cluster.start("node-3")
    cluster.wait_until_healthy()

    code, said = cluster.upgrade("finalize", "--yes")
    assert code == 0 and f"cluster format version {HIGHEST} " in said, said
    assert cluster.node_marks() == {str(HIGHEST)}
    if cluster.is_embedded:
        assert cluster.controller_marks() == {b"RKQRUM02"}
    for name in NAMES:
        wait_for(lambda name=name: value(cluster.daemons[name], "kv_cluster_level") == HIGHEST,
                 what="the level at every controller")
    assert cluster.upgrade("finalize", "--yes")[0] == 0, "it is done already"

    # A daemon of the latest release is refused by name.
    host, port = cluster.daemons[cluster.wait_for_acting()]["rpc"].split(":")
    with socket.create_connection((host, int(port)), timeout=10) as connection:
        connection.sendall(frame(HELLO, hello(1, 0, "old-node", cluster=0), levels=(1, LOWEST)))
        stream = connection.makefile("rb")
        count, _, kind, _, _ = struct.unpack("<IIBBH", stream.read(12))
        said = stream.read(count)
        assert kind == GOODBYE and b"install a newer version for old-node" in said, said

    with cluster.redis() as client:
        client.execute_command("KV.CREATE", "t")
        client.hset("t", "k", "v")
        cluster.kill(*cluster.daemons)
        if cluster.is_embedded:
            # What it applied after its snapshot it knows again only when the others are there.
            cluster.kvctl("playground", "start", NAMES[0], "--timeout", "3s")
            time.sleep(0.5)
            assert cluster.controller_marks() == {b"RKQRUM02"}, "a mark went"
            cluster.kill(NAMES[0])
        assert cluster.kvctl("playground", "up", "--detach").returncode == 0
        cluster.wait_until_healthy()
        assert client.hget("t", "k") == b"v"
    status = cluster.json("upgrade", "status")
    assert (status["level"], status["phase"]) == (HIGHEST, "done")
    assert {daemon["lowest"] for daemon in status["daemons"] if daemon["kind"] == "node"} == {HIGHEST}


@pytest.mark.skipif(ETCD is None, reason="etcd is not installed (see: make deps)")
@pytest.mark.parametrize("cluster", ["embedded"], indirect=True)
@pytest.mark.extended_cases("embedded")
def test_the_level_moves_with_the_metadata_and_survives_their_loss(cluster, tmp_path):
    cluster.up()
    cluster.wait_for_members(*NAMES)
    cluster.wait_until_risen()
    etcd = Etcd(tmp_path / "etcd", members=1)
    try:
        result = cluster.kvctl("metadata", "migrate", "--to", "etcd", "--etcd-endpoints",
                               etcd.endpoints, timeout=150)
        assert result.returncode == 0, result.stderr
        head = etcd.ask(0, "kv/range", {"key": b64encode(b"rangekeeper/head").decode()})
        assert b64decode(head["kvs"][0]["value"])[0] == 2, "the first release could read it"
        assert cluster.json("upgrade", "status")["level"] == HIGHEST
        # Who begins anew just then is left out of the new group.
        wait_for(lambda: [controller["reachable"] for controller in
                          cluster.json("status")["controllers"]] == [True] * 3, what="all controllers")
        result = cluster.kvctl("metadata", "migrate", "--to", "embedded", timeout=150)
        assert result.returncode == 0, result.stderr
        wait_for(lambda: cluster.controller_marks() == {b"RKQRUM02"}, what="marked copies")
        assert cluster.json("upgrade", "status")["level"] == HIGHEST
    finally:
        for process in etcd.processes:
            process.kill()
            process.wait()
    # Made anew from the nodes alone.
    cluster.kill(*NAMES)
    for name in NAMES:
        (cluster.directory / name / "data").rename(cluster.directory / name / "lost")
    result = cluster.kvctl("metadata", "recover", timeout=150)
    assert result.returncode == 0, result.stdout + result.stderr
    assert cluster.kvctl("playground", "up", "--detach").returncode == 0
    cluster.wait_until_healthy(60)
    assert cluster.json("upgrade", "status")["level"] == HIGHEST
