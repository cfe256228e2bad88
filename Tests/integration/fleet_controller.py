"""A real controller with the metadata of `kvsim metadata` and the nodes of `kvsim fleet`."""

import contextlib
import os
import pathlib
import subprocess
import time

from admin_client import AdminClient
from conftest import BINARIES, free_port, run, wait_for


class FleetController:
    def __init__(self, directory, shape):
        """`shape`: the options of `kvsim metadata` that describe the cluster."""
        self.shape = shape
        self.data, self.rpc, self.admin = directory / "c1", f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        made = run("kvsim", "metadata", *shape, "--into", self.data, "--peers", f"c1={self.rpc}", timeout=900)
        assert made.returncode == 0, made.stdout + made.stderr

    @contextlib.contextmanager
    def running(self):
        with self.data.with_suffix(".log").open("a") as log:
            self.process = subprocess.Popen([BINARIES / "kvcontrollerd", "--name", "c1", "--data", self.data, "--listen-rpc", self.rpc,
                                             "--listen-admin", self.admin], stdout=log, stderr=log)
        try:
            wait_for(lambda: time.sleep(0.5) or run("kvctl", "controller", "list", "--controllers", self.rpc).returncode == 0, 120, "a controller")
            with AdminClient(self.rpc) as self.client:
                wait_for(lambda: time.sleep(0.5) or self.client.call("nodes")["ok"], 120, "a controller that acts")
                # `kvsim metadata` does not write the highest format version.
                upgraded = run("kvctl", "config", "set", "upgrade.after", "0s", "--controllers", self.rpc)
                assert upgraded.returncode == 0, upgraded.stdout + upgraded.stderr
                yield
        finally:
            self.process.terminate()
            self.process.wait()

    @contextlib.contextmanager
    def fleet(self, node_admin):
        with subprocess.Popen([BINARIES / "kvsim", "fleet", "--controller", self.rpc, "--admin", node_admin, *map(str, self.shape)]) as fleet:
            try:
                self.wait_until_whole()
                yield
            finally:
                fleet.terminate()

    def wait_until_whole(self):
        wait_for(lambda: time.sleep(1) or self.call("upgrade.status")["phase"] == "done" and self.call("doctor")["isWhole"], 120, "a whole cluster")

    def call(self, verb, **arguments):
        answer = self.client.call(verb, **arguments)
        assert answer["ok"], answer
        return answer["result"]

    def seconds(self):
        """Of a processor that it has used."""
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
