"""Pipelines of drawn commands for the same few records, in every state of a move: while they are in one group, in both, on their way
back, and there again. Each answer is the one that the commands before it leave. Some pipelines also read so much of a large record that nodes
postpone requests.

RANGEKEEPER_SEED (1) draws other commands.
"""

import random

import pytest
from conftest import _running, wait_for
from test_client_sessions import SEED, Session, shortened
from value_model import add, number

TABLE, HEAVY = b"moving", b"heavy"
LARGE = bytes(512 << 10)
KEYS = [b"z%04d" % place for place in range(1_200)]
#: By name, of a record's value (None: there is none) and a new one: the words behind the key, the answer, the value that is there then.
COMMANDS = {
    b"HGET": lambda old, new: ([], old, old),
    b"HEXISTS": lambda old, new: ([], number(old is not None), old),
    b"HSTRLEN": lambda old, new: ([], number(len(old or b"")), old),
    b"HMSET": lambda old, new: ([new], b"OK", new),
    b"HSET": lambda old, new: ([new], number(old is None), new),
    b"HSETNX": lambda old, new: ([new], number(old is None), old or new),
    b"HINCRBY": lambda old, new: ([new], *add(old, new)),
    b"HDEL": lambda old, new: ([], number(old is not None), None),
}


@pytest.fixture
def cluster(tmp_path):
    environment = {"KVNODE_COPY_RATE": "256KiB"}
    yield from _running(tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--groups", "2", environment=environment)


def test_answers_are_in_order_wherever_the_records_are(cluster):
    cluster.wait_until_risen()
    source, session, client = random.Random(SEED), Session(cluster.resp_port), cluster.redis(timeout=30)
    records = {key: b"7" for key in KEYS if source.random() < 0.7}
    # In front of them, so that the copy does not come to them for a while.
    ballast = {b"a%03d" % place: b"v" * 10_000 for place in range(100)}
    for table in (TABLE, HEAVY):
        client.execute_command("KV.CREATE", table)
    client.hset(TABLE, mapping=ballast | records)
    untouched, touched = source.sample(KEYS, len(KEYS)), []

    def work(state):
        for _ in range(250):
            touched.append(untouched.pop())
            keys = [touched[-1], touched[-1], source.choice(touched)]
            commands, wanted = [], []
            for _ in range(source.randint(2, 8)):
                name, key = source.choice(list(COMMANDS)), source.choice(keys)
                more, answer, records[key] = COMMANDS[name](records.get(key), number(source.randrange(1, 1_000)))
                commands.append([name, TABLE, key, *more])
                wanted.append(answer)
            if source.random() < 0.08:
                client.hset(HEAVY, keys[0], LARGE)
                # A router sends many reads at once for a client whose answers were small.
                session.send([[b"HGET", HEAVY, b"none"]] * 600)
                place = source.randrange(len(commands))
                commands[place:place] = [[b"HGET", HEAVY, keys[0]]] * 8
                wanted[place:place] = [LARGE] * 8
            answers = session.send(commands)
            assert answers == wanted, f"seed {SEED}, {state}: {shortened(commands)}"

    work("before the move")
    shard, = cluster.json("shard", "list", TABLE.decode())["shards"]
    assert cluster.group_of(HEAVY.decode())["id"] == 3 - shard["group"], "the large records are where the others go"
    operation = cluster.json("shard", "move", shard["id"], "--to", 3 - shard["group"], "--no-wait")["id"]
    wait_for(lambda: cluster.json("ops", "show", operation)["step"] == "copying", 30, "the copy")
    assert cluster.kvctl("ops", "pause", operation).returncode == 0
    work("in the copy")
    assert cluster.kvctl("ops", "cancel", operation, "--no-wait").returncode == 0
    work("on the way back")
    wait_for(lambda: cluster.json("ops", "show", operation)["finished"], 60, "the end of the move")
    work("behind the move")
    assert client.hgetall(TABLE) == ballast | {key: value for key, value in records.items() if value is not None}
    session.close()
