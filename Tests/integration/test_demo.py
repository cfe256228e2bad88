"""`make demo`, as a newcomer runs it."""

import json
import os
import signal
import socket
import subprocess

import pytest
from conftest import BINARIES, REPOSITORY, free_port_base, is_free, run, wait_for


def start_demo(tmp_path, port):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KV")}
    with (tmp_path / "output").open("w") as output:
        return subprocess.Popen(
            [REPOSITORY / "scripts/demo", str(port)], stdout=output, stderr=subprocess.STDOUT,
            env=environment | {"RANGEKEEPER_BIN": str(BINARIES), "TMPDIR": str(tmp_path)})


@pytest.mark.extended
@pytest.mark.timing
def test_the_controller_splits_and_replaces_within_two_minutes(tmp_path):
    port = free_port_base()
    demo = start_demo(tmp_path, port)
    output = tmp_path / "output"
    try:
        wait_for(lambda: demo.poll() is not None or "Ctrl-C" in output.read_text(), 120, "the last step")
        assert demo.poll() is None
        [cluster] = tmp_path.glob("rangekeeper-demo.*/cluster")

        def kvctl(*arguments):
            return json.loads(run("kvctl", *arguments, "--dir", cluster, "-o", "json").stdout)

        assert len({shard["group"] for shard in kvctl("shard", "list", "orders")["shards"]}) > 1
        methods = {one["work"]["method"]["kind"] for one in kvctl("ops", "list")["operations"] if "method" in one.get("work", {})}
        assert methods == {"handover", "copy"}
        status = kvctl("status")
        assert status["verdict"] == "healthy"
        assert {replica["node"] for group in status["groups"] for replica in group["replicas"]} == {
            "node-2", "node-3", "node-4"}
    finally:
        demo.send_signal(signal.SIGTERM)
        demo.wait(120)
        print(output.read_text())
    assert demo.returncode == 0
    assert is_free(port) and not list(tmp_path.glob("rangekeeper-demo.*"))


def test_a_port_in_use_is_named_and_nothing_is_left(tmp_path):
    port = free_port_base()
    with socket.create_server(("127.0.0.1", port)):
        assert start_demo(tmp_path, port).wait(60) != 0
    assert str(port) in (tmp_path / "output").read_text()
    assert not list(tmp_path.glob("rangekeeper-demo.*"))
