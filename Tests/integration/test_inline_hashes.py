"""Commands on a small hash of database 0, which stays in the record of its name."""

from test_router import error_of


def test_each_command_on_a_small_hash(cluster):
    client, name = cluster.redis(), "each:1"
    for call, answer in [
            (lambda: client.hset(name, mapping={"b": "2", "a": "1"}), 2),
            (lambda: client.hset(name, mapping={"a": "3", "c": "x", "d": ""}), 2),
            (lambda: client.hget(name, "a"), b"3"), (lambda: client.hget(name, "z"), None),
            (lambda: client.hmget(name, "c", "z", "a", "c"), [b"x", None, b"3", b"x"]),
            (lambda: client.hsetnx(name, "a", "4"), False),
            (lambda: client.hsetnx(name, "n", "4"), True),
            (lambda: client.hincrby(name, "n", 5), 9),
            (lambda: client.hexists(name, "n"), True), (lambda: client.hstrlen(name, "n"), 1),
            (lambda: client.hdel(name, "n", "z", "n"), 1), (lambda: client.hlen(name), 4),
            (lambda: client.hkeys(name), [b"a", b"b", b"c", b"d"]),
            (lambda: client.hvals(name), [b"3", b"2", b"x", b""]),
            (lambda: client.hgetall(name), {b"a": b"3", b"b": b"2", b"c": b"x", b"d": b""}),
            (lambda: client.hscan(name, match="[ab]"), (0, {b"a": b"3", b"b": b"2"})),
            (lambda: sorted(client.hrandfield(name, 9)), [b"a", b"b", b"c", b"d"]),
            (lambda: client.memory_usage(name) > 0, True),
            (lambda: client.httl(name, "a", "z"), [-1, -2]),
            (lambda: client.hdel(name, "a", "b", "c", "d"), 4),
            (lambda: client.exists(name), 0), (lambda: client.hgetall(name), {})]:
        assert call() == answer
    assert "syntax" in error_of(lambda: client.execute_command("HSCAN", name, 0, "FOO"))
    assert "cursor" in error_of(lambda: client.execute_command("HSCAN", name, "x"))


def test_own_commands_make_no_table_of_a_small_hash(cluster):
    client = cluster.redis()
    for number, line in enumerate(("KV.GET a", "KV.PUT a 2", "KV.DEL a", "KV.LIST")):
        name = f"own:{number}"
        client.hset(name, mapping={"a": "1", "b": "2"})
        command, *words = line.split()
        assert client.execute_command(command, name, *words)
        assert name.encode() not in client.execute_command("KV.TABLES") and client.hget(name, "b") == b"2"
    client.hset("_user", "a", "1")
    assert client.execute_command("KV.DEL", "_user", "a") == 1


def test_conditional_writes_keep_a_hash_small(cluster):
    client = cluster.redis()
    execute = client.execute_command
    client.hset("user:1", mapping={"a": "1", "b": "2"})
    _, first = execute("KV.GET", "user:1", "a")
    second = execute("KV.PUT", "user:1", "a", "3", "IF", first)
    assert execute("KV.GET", "user:1", "a") == [b"3", second]
    assert error_of(lambda: execute("KV.PUT", "user:1", "a", "4", "IF", first)).startswith("CONDITION ")
    assert execute("KV.DEL", "user:1", "a", "IF", second) == 1
    _, other = execute("KV.GET", "user:1", "b")
    assert error_of(lambda: execute("KV.PUT", "user:1", "x", "4", "IF", other)).startswith("CONDITION ")
    assert client.hgetall("user:1") == {b"b": b"2"} and b"user:1" not in execute("KV.TABLES")
