"""Only KV.CREATE and kvctl create tables, a failed IF aborts its transaction, and a cursor stays within its bounds."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis


@pytest.fixture
def client(cluster):
    cluster.wait_until_risen()
    with cluster.redis(decode_responses=True) as connection:
        yield connection


@pytest.mark.parametrize("command", ["HSET", "KV.PUT"])
def test_a_write_to_a_missing_name_creates_an_ordinary_hash(client, command):
    client.execute_command(command, "plain", "f", "v")
    assert "plain" not in client.execute_command("KV.TABLES")
    assert client.expire("plain", 100) and client.eval("return redis.call('HGET', KEYS[1], 'f')", 1, "plain") == "v"
    assert client.flushall() and not client.exists("plain")


def test_commands_on_tables_say_what_to_do_with_a_hash(cluster, client):
    client.hset("small", "f", "v")
    assert "kvctl table create" in cluster.kvctl("split", "small").stderr
    assert "RENAME" in cluster.kvctl("table", "create", "small").stderr
    assert client.hgetall("small") == {"f": "v"}


@pytest.mark.parametrize("kind", ["table", "hash"])
def test_concurrent_transfers_keep_the_total(client, kind):
    name, accounts = f"accounts-{kind}", ["a", "b", "c"]
    if kind == "table":
        client.execute_command("KV.CREATE", name)
    client.hset(name, mapping=dict.fromkeys(accounts, 100))

    def transfer(seed):
        source, target = random.Random(seed).sample(accounts, 2)
        pipeline = client.pipeline()
        for account, amount in ((source, -1), (target, 1)):
            balance, sequencer = client.execute_command("KV.GET", name, account)
            pipeline.execute_command("KV.PUT", name, account, int(balance) + amount, "IF", sequencer)
        try:
            pipeline.execute()
        except redis.WatchError:
            return "aborted"
        return "committed"

    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(transfer, range(200))) == {"aborted", "committed"}
    assert sum(map(int, client.hvals(name))) == 300


def test_a_cursor_of_another_listing_stays_within_the_bounds(client):
    client.execute_command("KV.CREATE", "messages")
    client.hset("messages", mapping=dict.fromkeys(["ann/1", "ann/2", "bob/1", "cy/1"], "text"))
    cursor, _ = client.execute_command("KV.LIST", "messages", "LIMIT", 1)
    _, page = client.execute_command("KV.LIST", "messages", "FROM", "bob/", "TO", "bob0", "CURSOR", cursor)
    assert page[::3] == ["bob/1"]
