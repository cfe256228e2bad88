"""A real etcd whose configuration changes or does not fit, and the HTTP API on top of it."""

from dataclasses import replace

import pytest
from conftest import wait_for
from test_etcd import ETCD, Etcd, OneController, close, create
from test_http_api import active, create_token, plan_split, secure_cluster, shard_count

pytestmark = [pytest.mark.extended, pytest.mark.skipif(ETCD is None, reason="etcd is not installed (see: make deps)")]


def test_authentication_is_enabled_under_a_running_controller(tmp_path):
    etcd = Etcd(tmp_path / "etcd", members=1)
    password = tmp_path / "password"
    password.write_text("secret\n")
    cluster = OneController(tmp_path / "cluster", environment={
        "KVCONTROLLERD_METADATA": "etcd", "KVCONTROLLERD_ETCD_ENDPOINTS": etcd.endpoints,
        "KVCONTROLLERD_ETCD_USER": "root", "KVCONTROLLERD_ETCD_PASSWORD_FILE": str(password)})
    try:
        etcd.leader()
        cluster.up()
        create(cluster, "before")
        for path, body in [("user/add", {"name": "root", "password": "secret"}), ("role/add", {"name": "root"}),
                           ("user/grant", {"user": "root", "role": "root"}), ("enable", {})]:
            etcd.ask(0, f"auth/{path}", body)
        create(cluster, "after")
        assert set(cluster.tables()) == {"before", "after"}
    finally:
        close(cluster)
        etcd.close()


def test_a_disabled_gateway_is_named(cluster, tmp_path):
    etcd = Etcd(tmp_path / "etcd", members=1, flags=["--enable-grpc-gateway=false"])

    def refusal():
        result = cluster.kvctl("metadata", "migrate", "--to", "etcd", "--etcd-endpoints", etcd.endpoints, "--dry-run")
        assert result.returncode != 0 and "status 404" in result.stdout + result.stderr, result
        return result.stdout + result.stderr

    try:
        assert "enable-grpc-gateway" in wait_for(refusal)
    finally:
        etcd.close()


def test_the_http_api_survives_a_failover_on_etcd(tmp_path):
    with secure_cluster(tmp_path, "--metadata", "etcd", "--controllers", "3") as (cluster, api):
        old = active(cluster)
        other = next(one for one in cluster.info["controllers"] if one["name"] != old["name"])
        standby = replace(api, origin=f"https://{other['admin']}")
        wait_for(lambda: standby.call("status").headers.get("location") == f"{api.origin}/api/v1/status")
        api = replace(standby, flags=(*api.flags, "--location-trusted"))
        viewer = replace(api, token=create_token(cluster, "viewer", "viewer"))
        split = plan_split(api, "survivor")
        first = api.call("split", key="k", **split)
        cluster.kill(old["name"])
        assert wait_for(lambda: api.call("split", key="k", **split).result) == first.result
        api.finish(first)
        assert shard_count(api, "survivor") == 2 and len(api.audited("split", "survivor")) == 1
        assert (viewer.call("status").status, viewer.call("table.drop", name="survivor").status) == (200, 403)
        assert replace(api, token=None).call("status").status == 401
