"""Root does not leave its files in another user's data, and files of the wrong owner are explained."""

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from conftest import BINARIES, Cluster, free_port, run, running, wait_for
from harness.skips import ExpectedSkip

USER = 54321
STORING = ("kvnode", "kvcontrollerd")
DAEMONS = (*STORING, "kvrouter")


class Daemon:
    """A daemon without a cluster, whose directory belongs to USER."""

    def __init__(self, program, home):
        self.data, self.log = home / "the data", home / "log"
        self.data.mkdir()
        os.chown(self.data, USER, USER)
        listen, controllers = f"127.0.0.1:{free_port()}", f"--controllers=127.0.0.1:{free_port()}"
        self.command = [shutil.copy(BINARIES / program, home), "--name=one", f"--listen-admin=127.0.0.1:{free_port()}", *{
            "kvnode": [f"--data={self.data}", f"--listen-rpc={listen}", controllers],
            "kvcontrollerd": [f"--data={self.data}", f"--listen-rpc={listen}", "--security-mode=require"],
            "kvrouter": [f"--listen-resp={listen}", controllers],
        }[program]]

    def options(self, user):
        return {"user": user, "group": user, "extra_groups": [], "env": {"STATE_DIRECTORY": str(self.data)}, "cwd": "/"}

    def run(self, user, *flags):
        return subprocess.run([*self.command, *flags], capture_output=True, text=True, timeout=20, check=False, **self.options(user))

    def start_and_stop(self, user):
        with self.log.open("w") as log, subprocess.Popen(self.command, stderr=log, **self.options(user)) as process:
            try:
                wait_for(lambda: process.poll() is not None or '"started"' in self.log.read_text(), what="the start")
            finally:
                process.terminate()
        assert process.returncode == 0, self.log.read_text()

    def add_security_directory(self, user):
        (self.data / "security").mkdir(mode=0o700, exist_ok=True)
        os.chown(self.data / "security", user, user)


@pytest.fixture(autouse=True)
def as_root():
    if os.geteuid() != 0:
        raise ExpectedSkip("needs root to run as other users")


@pytest.fixture
def daemon(request):
    # Other users can enter neither tmp_path nor, perhaps, the build directory.
    with tempfile.TemporaryDirectory() as home:
        Path(home).chmod(0o755)
        yield Daemon(request.param, Path(home))


def listing(directory):
    return {path: (path.stat().st_uid, path.stat().st_mtime_ns) for path in (directory, *directory.rglob("*"))}


def run_suggested_chown(output):
    subprocess.run(["sh", "-c", re.findall(r"chown -R \w+ '.*?'", output)[-1]], check=True)


@pytest.mark.parametrize("daemon", DAEMONS, indirect=True)
def test_root_is_refused_before_it_writes(daemon):
    daemon.start_and_stop(USER)
    daemon.add_security_directory(USER)
    before = listing(daemon.data)
    refused = daemon.run(0)
    assert refused.returncode == 78, refused.stderr
    assert daemon.run(0, "--check-config").returncode == 0
    assert listing(daemon.data) == before
    run_suggested_chown(refused.stderr)
    daemon.start_and_stop(0)


@pytest.mark.parametrize("daemon", DAEMONS, indirect=True)
def test_the_error_about_roots_files_has_the_remedy(daemon):
    daemon.start_and_stop(USER)
    daemon.add_security_directory(0)
    failed = daemon.run(USER)
    assert failed.returncode in (65, 78)
    run_suggested_chown(failed.stderr.splitlines()[-1])
    daemon.start_and_stop(USER)


@pytest.mark.parametrize("daemon", STORING, indirect=True)
def test_root_runs_in_a_volume_of_the_hosts_user(daemon):
    (daemon.data / ".gitkeep").touch()
    os.chown(daemon.data / ".gitkeep", USER, USER)
    daemon.start_and_stop(0)
    daemon.start_and_stop(0)


@pytest.mark.parametrize("daemon", STORING, indirect=True)
def test_a_writable_mount_point_may_belong_to_root(daemon):
    os.chown(daemon.data, 0, USER)
    daemon.data.chmod(0o770)
    (daemon.data / "lost+found").mkdir(mode=0o700)
    daemon.start_and_stop(USER)
    assert "chown" not in daemon.log.read_text()
    assert daemon.run(0).returncode == 78
    # A stray file is only worth a warning.
    (daemon.data / "notes").touch(mode=0o600)
    daemon.start_and_stop(USER)
    assert "chown" in daemon.log.read_text()


@pytest.mark.extended
def test_kvctl_does_not_write_to_another_users_data(tmp_path):
    with running(Cluster(tmp_path / "cluster")) as cluster:
        node = cluster.daemons["node-1"]["rpc"]
        cluster.kill("controller-1")
        into = tmp_path / "into"
        (into / "security").mkdir(parents=True)
        subprocess.run(["chown", "-R", str(USER), into, cluster.directory / "playground.lock"], check=True)
        before = listing(into), cluster.info
        for result in (run("kvctl", "metadata", "recover", "--nodes", node, "--into", into, "--name", "c", "--peers", f"c=127.0.0.1:{free_port()}"),
                       cluster.kvctl("playground", "up", "--detach"), cluster.kvctl("playground", "start", "controller-1")):
            assert result.returncode == 7 and "chown" in result.stderr, result.stderr
        assert (listing(into), cluster.info) == before
