"""A router serves every socket that systemd passes."""

import shutil
import subprocess

import pytest
import redis
from conftest import BINARIES, free_port, wait_for


@pytest.mark.skipif(shutil.which("systemd-socket-activate") is None, reason="systemd-socket-activate is missing")
def test_every_socket_is_served_and_named_in_the_certificate(fresh_cluster, tmp_path):
    cluster, unix, authority = fresh_cluster, tmp_path / "s", tmp_path / "ca.pem"
    addresses = [(host, free_port()) for host in ("127.0.0.2", "127.0.0.3")]
    authority.write_text(cluster.kvctl("certs", "ca").stdout)
    controller = cluster.daemons["controller-1"]
    [seal] = (cluster.directory / "controller-1").rglob("seal")
    with subprocess.Popen([
        "systemd-socket-activate", f"--listen={unix}", *(f"--listen={host}:{port}" for host, port in addresses),
        BINARIES / "kvrouter", "--name=activated", f"--controllers={controller['rpc']}",
        f"--join-controller={seal.parents[1]}", f"--security-dir={tmp_path}/security",
    ]) as router:
        try:
            for host, port in addresses:
                with redis.Redis(host, port, socket_timeout=10, ssl=True, ssl_ca_certs=authority, ssl_check_hostname=True) as client:
                    wait_for(lambda client=client, host=host: client.set("last", host), what=f"a write through {host}")
                    assert client.client_info()["laddr"] == f"{host}:{port}"
            with redis.Redis(unix_socket_path=str(unix), socket_timeout=10) as client:
                assert client.get("last") == b"127.0.0.3"
            advertised = f"127.0.0.2:{addresses[0][1]}"
            wait_for(lambda: advertised in [one["resp"] for one in cluster.json("status")["routerMembers"]], what="the router's address")
        finally:
            router.terminate()
    assert router.returncode == 0
