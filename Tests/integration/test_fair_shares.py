"""Quotas charge CPU time, and a full router divides its connections between users."""

import pytest
import redis
from conftest import Cluster, running, wait_for
from test_quotas import is_refused, kvctl, metric

# It runs for milliseconds, and then fails.
EXPENSIVE = "for i = 1, 1000000 do end return redis.call('nosuch')"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shares") / "cluster"
    with running(Cluster(directory, environment={"KVROUTER_CLIENTS_MAX": "20"})) as cluster:
        cluster.wait_until_risen()
        for user in ("reports", "shop"):
            kvctl(cluster, f"user add {user} --password-file - --allow *=all", input="a long password")
        yield cluster


def log_in(cluster, user):
    return cluster.redis(username=user, password="a long password")


def test_a_failed_script_pays_for_its_cpu_time(cluster):
    with log_in(cluster, "reports") as client, log_in(cluster, "shop") as other:
        other.rpush("jobs", "job")
        kvctl(cluster, "quota set --user reports --requests 2")
        wait_for(lambda: metric(cluster, "limit", "reports", "requests") == 2)
        with pytest.raises(redis.ResponseError, match="Unknown"):
            client.eval(EXPENSIVE, 0)
        assert is_refused(client, "LLEN jobs") and other.llen("jobs") == 1
        wait_for(lambda: metric(cluster, "surcharges_total", "reports", "requests"))
        used, surcharged = (metric(cluster, name, "reports", "requests") for name in ("used_total", "surcharges_total"))
        assert used == surcharged + 1
        kvctl(cluster, "quota remove --user reports")


def test_a_user_connects_although_another_has_all_connections(cluster):
    held = []
    with pytest.raises(redis.ConnectionError):
        for _ in range(21):
            held.append(log_in(cluster, "reports"))
            held[-1].ping()
    assert len(held) > 15
    with log_in(cluster, "shop") as other:
        assert other.set("order", 1)
    for client in held:
        client.close()
