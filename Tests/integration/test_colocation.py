"""Tables that share transactions stay in one group, unless their transactions are atomic per shard."""

import pytest
import redis
from conftest import wait_for
from test_former_copies import do

pytestmark = pytest.mark.handovers


def describe(cluster, name):
    return cluster.json("table", "describe", name)


def separate(cluster, first, second):
    """Puts the only shard of `second` into another group than `first`, and returns it."""
    (shard,) = describe(cluster, second)["shards"]
    if describe(cluster, first)["groups"] == [shard["group"]]:
        do(cluster, "shard", "move", shard["id"], "--wait")
    return shard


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
    users = separate(cluster, "orders", "users")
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


def test_tables_of_an_application_come_together(cluster):
    client = cluster.redis()
    for name in ("people", "by-mail"):
        client.execute_command("KV.CREATE", name)
    separate(cluster, "people", "by-mail")

    def succeeds():
        try:
            return count(client, ("people", "7"), ("by-mail", "a"))
        except redis.ResponseError:
            return None

    assert wait_for(succeeds, what="repair to bring the tables together") == [1, 1]

    wait_for(lambda: not describe(cluster, "people")["colocation"]["separated"], what="the end of the reunion")
    client.execute_command("KV.CREATE", "by-name", "PARTITION", "HASH", "WITH", "people")
    assert count(client, ("people", "7"), ("by-name", "a"), ("by-name", "z")) == [2, 1, 1]
    with pytest.raises(redis.ResponseError, match="^there is no table named nobody$") as refusal:
        client.execute_command("KV.CREATE", "by-age", "WITH", "nobody")
    assert not isinstance(refusal.value, redis.exceptions.TryAgainError)
