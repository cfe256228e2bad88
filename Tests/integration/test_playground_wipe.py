"""`kvctl playground down --wipe` while other commands work on the playground."""

import os
import select
import signal
import subprocess

from conftest import BINARIES, is_alive


def test_a_daemon_that_starts_during_the_prompt_is_stopped(fresh_cluster):
    cluster = fresh_cluster
    terminal, device = os.openpty()
    command = [BINARIES / "kvctl", "playground", "down", "--wipe", "--dir", cluster.directory]
    with open(terminal, "r+b", buffering=0) as operator, subprocess.Popen(command, stdin=device, stderr=device) as wipe:
        os.close(device)
        assert select.select([operator], [], [], 60)[0]
        cluster.kill("router-1")
        cluster.start("router-1")
        router = cluster.pid("router-1")
        operator.write(f"{cluster.directory.name}\n".encode())
        assert wipe.wait(120) == 0
    if survives := is_alive(router):
        os.kill(router, signal.SIGKILL)
    assert not survives and not (cluster.directory / "playground.json").exists()
