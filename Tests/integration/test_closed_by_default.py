"""What a cluster shows to those without credentials: other hosts, and readers of logs, bundles and core dumps."""

import json
import os
import shutil
import signal
import tarfile
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from conftest import Cluster, wait_for
from metadata_copies import lose_copies
from test_machines import CONTROLLER, NODE, ROUTER, site  # noqa: F401
from test_older_disks import is_frozen

REMEDY = "security.mode = open"
JSON = ("--header", "Content-Type: application/json", "--data")


def start(site, line=""):  # noqa: F811
    """One daemon of each kind on m1, which they reach by its network address."""
    site["m1"].environment.clear()
    site.controllers = f"{site['m1'].ipv4}:7300"
    site.start("m1", "kvcontrollerd", line + CONTROLLER.format(name="controller-1") + "[replicas]\ndefault = 1\n")
    site.start("m1", "kvnode", line + NODE.format(name="node-1", controllers=site.controllers))
    site.start("m1", "kvrouter", line + "security.dir = /var/lib/rangekeeper/router\n"
               + ROUTER.format(controllers=site.controllers))
    wait_for(lambda: site.redis("SET", "card", "4111", host=site["m1"].ipv4) == "OK", 30, "a write")


def attempts(site, machine):  # noqa: F811
    """By entrance, whether an anonymous caller on `machine` got in, and what it was told."""
    host = site["m1"].ipv4

    def http(port, path, *flags):
        result = site[machine].run("curl", "--silent", "--noproxy", "*", "--fail-with-body", *flags, f"http://{host}:{port}{path}")
        return result.returncode == 0, result.stdout

    def kvctl(*words):
        result = site[machine].run("kvctl", *words, "--request-timeout", "2s")
        return "node-1" in result.stdout, result.stdout + result.stderr

    value = site.redis("GET", "card", machine=machine, host=host)
    return {
        "client": (value == "4111", value),
        "controller": kvctl("node", "list", "--controllers", site.controllers),
        "api": http(7301, "/api/v1/nodes", *JSON, "{}"),
        "console": http(7301, "/console/call", *JSON, json.dumps({"verb": "nodes", "arguments": {}})),
        "log level": http(7401, "/debug/log?level=info", "--request", "POST"),
        **{f"debug {port}": http(port, "/debug/settings") for port in (7301, 7401, 7501)}}


def test_other_hosts_are_refused_and_told_why(site):  # noqa: F811
    site = site("m1", "m2")
    site["m2"].environment.clear()
    start(site)
    assert not [(name, told) for name, (is_in, told) in attempts(site, "m1").items() if not is_in]
    assert not [(name, told) for name, (is_in, told) in attempts(site, "m2").items() if is_in or REMEDY not in told]
    site["m2"].call("curl", "--silent", "--noproxy", "*", "--fail", f"http://{site['m1'].ipv4}:7401/livez")

    assert "node-1" in site["m1"].run("kvctl", "status", "--nodes", f"{site['m1'].ipv4}:7400").stdout
    assert REMEDY not in site.log("m1", "kvnode")
    site["m2"].run("kvctl", "status", "--nodes", f"{site['m1'].ipv4}:7400")
    wait_for(lambda: REMEDY in site.log("m1", "kvnode"), what="the node's refusal")

    site.start("m2", "kvnode", NODE.format(name="node-2", controllers=site.controllers))
    wait_for(lambda: REMEDY in site.log("m2", "kvnode"), what="the reason in the refused node's log")
    assert list(site.rpc()) == ["node-1"]


def test_an_open_cluster_admits_other_hosts(site):  # noqa: F811
    site = site("m1", "m2")
    start(site, f"{REMEDY}\n")
    assert not [(name, told) for name, (is_in, told) in attempts(site, "m2").items() if not is_in]


def test_authentication_is_not_disabled_under_daemons_that_need_it(site):  # noqa: F811
    site = site("m1", "m2")
    site["m2"].environment.clear()
    start(site)
    wait_for(lambda: site.kvctl("security", "accept").returncode == 0, what="certificates")
    site["m2"].write("/etc/rangekeeper/token", site.kvctl("join-token", "create", "--role", "node").stdout)
    site.start("m2", "kvnode", "join.token = /etc/rangekeeper/token\n" + NODE.format(name="node-2", controllers=site.controllers))
    wait_for(lambda: "node-2" in site.rpc(), 30, "the node with a certificate")
    refused = site.kvctl("security", "disable", "--yes")
    assert refused.returncode != 0 and REMEDY in refused.stderr


@contextmanager
def small_cluster(directory):
    cluster = Cluster(directory, "--nodes", "1", "--replicas", "1", "--groups", "1")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


def test_a_recovery_locks_the_default_user(tmp_path):
    with small_cluster(tmp_path / "cluster") as cluster:
        def is_refused():
            try:
                cluster.redis().get("card")
            except redis.AuthenticationError:
                return True
            return False

        def set_password(*words):
            result = cluster.kvctl("user", *words, "--password-file", "-", input="a long password")
            assert result.returncode == 0, result.stderr

        wait_for(lambda: cluster.redis().set("card", "4111"), what="a write")
        set_password("add", "default", "--allow", "*=all")
        wait_for(is_refused, what="the password")
        cluster.kill("controller-1")
        shutil.rmtree(cluster.directory / "controller-1" / "data")
        lose_copies(cluster)
        recovered = cluster.kvctl("metadata", "recover")
        assert recovered.returncode == 0, recovered.stderr
        cluster.start("controller-1")

        wait_for(lambda: cluster.kvctl("user", "list").returncode == 0, what="the controller")
        cluster.kill("router-1")
        cluster.start("router-1")
        cluster.wait_until_healthy()
        assert is_refused()
        with pytest.raises(redis.AuthenticationError):
            cluster.redis(password="a long password").ping()
        set_password("password", "default")
        wait_for(lambda: cluster.redis(password="a long password").get("card") == b"4111", what="the new password")


def test_logs_bundles_and_core_dumps_have_no_keys(tmp_path):
    with small_cluster(tmp_path / "cluster") as cluster:
        for words in ("table", "create", "visits"), ("split", "visits", "--at", "PRIVATE-1", "--to", "none", "--wait"):
            result = cluster.kvctl(*words)
            assert result.returncode == 0, result.stderr
        cluster.kvctl("split", "visits", "--at", "PRIVATE-1", "--to", "none")
        client, node = cluster.redis(), cluster.pid("node-1")
        client.set("PRIVATE-2", "x")
        os.kill(node, signal.SIGSTOP)
        wait_for(lambda: is_frozen(node), what="the node to stop")
        threading.Timer(0.8, os.kill, (node, signal.SIGCONT)).start()
        client.get("PRIVATE-2")
        wait_for(lambda: "slow_request" in (cluster.directory / "logs/router-1.log").read_text(), what="a slow request")
        wait_for(lambda: "PRIVATE-2" in cluster.kvctl("load", "slow").stdout, what="its report to the controller")

        def bundle(name, *flags):
            assert cluster.kvctl("debug", "bundle", "--to", tmp_path / name, *flags).returncode == 0
            with tarfile.open(tmp_path / name) as archive:
                return {one.name.partition("/")[2]: archive.extractfile(one).read() for one in archive if one.isfile()}

        files = bundle("default")
        assert all(files[f"{name}/log.txt"] for name in cluster.daemons)
        assert not [name for name, content in files.items() if b"PRIVATE" in content]
        whole = b"".join(bundle("whole", "--with-keys").values())
        assert b"PRIVATE-1" in whole and b"PRIVATE-2" in whole
        for name in cluster.daemons:
            # Of the kinds of memory in core(5), only the ELF headers.
            assert int(Path(f"/proc/{cluster.pid(name)}/coredump_filter").read_text(), 16) == 0x10
