"""What `kvctl certs rotate` says before it rotates the CA."""

import os
import pty
import subprocess

import pytest
from conftest import BINARIES, wait_for
from test_members import EXIT_REFUSED, Walled, running


@pytest.fixture
def closed(tmp_path):
    cluster = Walled(tmp_path / "cluster", "--secure", "--routers", "2")
    yield from running(cluster, cluster.up)


def rotate_on_terminal(cluster):
    """Runs it as a script does that was started from a shell. A prompt would read "no"."""
    own, other = pty.openpty()
    try:
        os.write(own, b"no\n")
        return subprocess.run([BINARIES / "kvctl", "certs", "rotate", "--dir", cluster.directory],
                              stdin=other, capture_output=True, text=True, timeout=60, check=False)
    finally:
        os.close(own)
        os.close(other)


def test_a_rotation_lists_the_clients_and_never_prompts(closed):
    def impact():
        return closed.json("certs", "rotate", "--dry-run")

    def authorities():
        return [authority["number"] for authority in closed.json("certs", "list")["authorities"]]

    closed.wait_until_risen()
    closed.give_credentials()
    assert impact()["clients"] == []
    with closed.redis(client_name="cron") as brief:
        wait_for(lambda: brief.set("key", "value"), what="the user at the router")
    client = {"address": "127.0.0.1", "user": "app"}
    wait_for(lambda: impact()["clients"] == [client | {"names": ["cron"], "connections": 0}], what="the closed client")
    idle = closed.redis(client_name="shop")
    assert idle.ping()
    found = impact()
    assert [(one["connections"], "shop" in one["names"]) for one in found["clients"]] == [(1, True)]
    assert (found["silentRouters"], found["absentDaemons"], found["allowsPlainText"]) == ([], [], False)

    assert authorities() == [1]

    closed.kill("node-3")
    wait_for(lambda: impact()["absentDaemons"] == ["node-3"], 60, "the missing node")
    script = rotate_on_terminal(closed)
    assert script.returncode == 0 and "shop" in script.stderr and "shop" not in script.stdout, script
    assert authorities() == [1, 2]
    assert closed.kvctl("certs", "rotate", "--dry-run").returncode == EXIT_REFUSED
