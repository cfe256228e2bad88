"""Tables that share transactions stay in one group, unless their transactions are atomic per shard."""

import pytest
import redis
from conftest import wait_for
from test_former_copies import do

pytestmark = pytest.mark.handovers


def describe(cluster, name):
    return cluster.json("table", "describe", name)


def count(client, *places):
    """Increments each field in one MULTI block, as every pipeline of redis-py does by default."""
    pipeline = client.pipeline()
    for table, field in places:
        pipeline.hincrby(table, field, 1)
    return pipeline.execute()


def test_colocation_and_the_transaction_scope(cluster):
    client = cluster.redis(client_name="shop")
    order = (("orders", "a"), ("users", "z"))
    for name in ("orders", "users"):
        do(cluster, "table", "create", name)
    (users,) = describe(cluster, "users")["shards"]
    if describe(cluster, "orders")["groups"] == [users["group"]]:
        do(cluster, "shard", "move", users["id"], "--wait")
    with pytest.raises(redis.ResponseError, match="kvctl table colocate"):
        count(client, *order)

    do(cluster, "table", "colocate", "orders", "users")
    wait_for(lambda: not describe(cluster, "orders")["colocation"]["separated"], what="the tables to be in one group")
    assert count(client, *order) == [1, 1]
    assert "colocated: orders, users (declared)" in cluster.kvctl("table", "describe", "users").stdout
    assert "kvctl table release users" in cluster.kvctl("shard", "move", users["id"], "--dry-run").stdout

    do(cluster, "table", "release", "orders", "users")
    assert "colocation" not in describe(cluster, "users")
    wait_for(lambda: count(client, *order) and "colocation" in describe(cluster, "users"), what="a router's report")
    assert "shop" in describe(cluster, "users")["colocation"]["client"]

    do(cluster, "table", "set", "users", "--transactions", "shard")
    do(cluster, "split", "users", "--at", "m", "--to", "new", "--wait")
    described = describe(cluster, "users")
    assert (len(described["groups"]), described["transactions"], described.get("colocation")) == (2, "shard", None)
    assert count(client, ("users", "b"), ("users", "y"), ("users", "b")) == [1, 1, 2]
