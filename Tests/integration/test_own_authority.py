"""A closed cluster whose certificates come from an authority of the operator's own."""

import json
import shutil
import subprocess

import pytest
from conftest import BINARIES, free_port, run, wait_for
from fake_security import Authority


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
def start(authority, tmp_path):
    processes = []

    def start(program, identity, *flags):
        name = identity.partition("/")[2]
        certificate, key = authority.issue(identity)
        processes.append(subprocess.Popen(
            [BINARIES / program, "--name", name, "--data", tmp_path / name, "--security-certificate", certificate,
             "--security-key", key, "--security-authorities", authority.certificate, *flags]))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.wait()


def test_a_restore_needs_no_seal_and_leaves_the_cluster_closed(authority, start, tmp_path):
    address, backup, identity = f"127.0.0.1:{free_port()}", tmp_path / "backup", tmp_path / "identity"
    backup.mkdir()
    identity.mkdir()
    certificate, key = authority.issue("controller/c1")
    shutil.copy(key, identity / "key.pem")
    (identity / "certificate.pem").write_text(certificate.read_text() + authority.certificate.read_text())

    def start_controller():
        return start("kvcontrollerd", "controller/c1", "--listen-rpc", address, "--security-mode", "require",
                     "--backup-to", backup, "--replicas-default", "1", "--groups-initial", "1")

    def ask(*command):
        result = run("kvctl", *command, "--controllers", address, "--identity", identity, "-o", "json")
        assert result.returncode == 0, result.stdout + result.stderr
        return json.loads(result.stdout)

    controller = start_controller()
    start("kvnode", "node/n1", "--listen-rpc", f"127.0.0.1:{free_port()}", "--controllers", address)
    wait_for(lambda: any(group["leader"] for group in ask("groups")["groups"]), what="a leader")
    ask("table", "create", "kept")
    ask("backup", "now")
    controller.kill()
    controller.wait()
    shutil.rmtree(tmp_path / "c1")

    restored = run("kvctl", "restore", "--from", backup, "--into", tmp_path / "c1", "--name", "c1", "--peers", f"c1={address}",
                   "--identity", identity)
    assert restored.returncode == 0, restored.stdout + restored.stderr
    start_controller()
    assert wait_for(lambda: ask("security", "status"), what="a controller")["mode"] == "require"
    assert ask("shards", "kept")["shards"]
    assert run("kvctl", "shards", "kept", "--controllers", address, "--request-timeout", "1s").returncode != 0
