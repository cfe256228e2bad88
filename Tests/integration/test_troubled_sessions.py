"""Every command on data, in pipelines of many clients, while something is in their way that passes. Each error keeps its meaning:
`ERR` is for commands that are wrong without the trouble too. And a command's time counts from when it came, so that those of a
pipeline do not wait one after the other.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import contextlib
import itertools
import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import _running, wait_for
from drawn_commands import NUMBERS, WORDS, CommandTable, resp
from test_client_sessions import ERRORS, PASSING, SEED, Session, is_error, shortened
from test_redis_protocol import read_reply

pytestmark = [pytest.mark.long, pytest.mark.fault]

#: The first is a table when a trouble begins, the second is free.
NAMES = [b"t", b"u"]
DEADLINE_SECONDS = 1
#: Commands of a pipeline, and how many of them may fail a whole deadline behind the one before: one for each thing that is out
#: of reach, and some for a slow machine.
LENGTH, WAITS_MAX = 100, 10
TROUBLE_SECONDS = 3


def is_passing(answer):
    return is_error(answer) and str(answer).startswith(PASSING)


def surely(session, *words):
    """The answer, once nothing is in the way."""
    def answered():
        answer = session.ask(*words)
        assert not is_passing(answer), answer
        return [answer]
    return wait_for(answered, 60, f"an answer to {shortened(words)}")[0]


@contextlib.contextmanager
def dropped_tables(cluster, source):
    end = threading.Event()

    def drop():
        with contextlib.closing(Session(cluster.resp_port)) as session:
            while not end.is_set():
                session.send([words for name in NAMES for words in ([b"DEL", name], [b"KV.CREATE", name])])

    with ThreadPoolExecutor(1) as thread:
        dropping = thread.submit(drop)
        try:
            yield
        finally:
            end.set()
        dropping.result()


@contextlib.contextmanager
def paused_operation(cluster, source):
    # Enough for the copy to last until it is paused.
    with contextlib.closing(Session(cluster.resp_port)) as session:
        for number in range(100):
            surely(session, b"HSET", NAMES[0], b"bulk%02d" % number, source.randbytes(3_000))
    shard = cluster.json("shard", "list", "t")["shards"][0]["id"]
    begun = cluster.kvctl(*source.choice([["shard", "move", shard], ["split", "t", "--at", "bulk50"]]), "--no-wait", "-o", "json")
    assert begun.returncode == 0, begun.stderr
    operation = json.loads(begun.stdout)["id"]
    cluster.kvctl("ops", "pause", operation)
    yield
    cluster.kvctl("ops", "resume", operation)


@contextlib.contextmanager
def away(cluster, source, names):
    """Dead, or frozen."""
    is_dead = source.random() < 0.5
    print("dead:" if is_dead else "frozen:", *names)
    for name in names:
        (cluster.kill if is_dead else cluster.pause)(name)
    try:
        yield
    finally:
        for name in names:
            (cluster.start if is_dead else cluster.resume)(name)


def no_controller(cluster, source):
    return away(cluster, source, ["controller-1"])


def no_majority(cluster, source):
    return away(cluster, source, source.sample([node["name"] for node in cluster.info["nodes"]], source.randint(2, 3)))


def draw(source, command):
    words = command.draw(source)
    for place in command.names(words):
        words[place] = source.choice(NAMES)
    # With options it would make a kind of table for which other commands are wrong.
    return words[:2] if command.name == "kv.create" else words


def pipeline(source, first, commands):
    """As programs have them: a few commands again and again."""
    few = [draw(source, command) for command in [first, *source.sample(commands, source.randrange(3))]]
    return list(itertools.islice(itertools.cycle(few), LENGTH))


def send(port, commands):
    """The errors, with their commands."""
    errors, waits = [], 0
    with contextlib.closing(Session(port)) as session:
        session.socket.sendall(b"".join(map(resp, commands)))
        for words in commands:
            began = time.monotonic()
            answer = read_reply(session.stream)
            if is_error(answer):
                errors.append((words, answer))
            waits += is_passing(answer) and time.monotonic() - began > DEADLINE_SECONDS * 0.9
            assert waits <= WAITS_MAX, f"one deadline after the other for {shortened(commands[:3])} and so on: {answer}"
    return errors


def can_be_wrong(session, words):
    """Whether it answers ERR in peace, with its names free, tables or keys of any type."""
    fields = [word for field in WORDS + NUMBERS for word in (field, b"text")]
    names = [name for name in NAMES if name in words]
    kinds = [[b"DEL"], [b"SET", b"text"], [b"HSET", *fields], [b"RPUSH", b"text"], [b"SADD", b"text"], [b"ZADD", b"1", b"text"],
             [b"XADD", b"%d" % ((1 << 64) - 1), b"k", b"v"], [b"XGROUP"], [b"KV.CREATE"]]
    for states in itertools.product(kinds, repeat=len(names)):
        for name, (command, *rest) in zip(names, states):
            surely(session, b"DEL", name)
            if command == b"XGROUP":
                # As in Redis, commands on a consumer group read their other arguments only if the group exists.
                for group in set(words[1:]):
                    surely(session, b"XGROUP", b"CREATE", name, group, b"0", b"MKSTREAM")
            else:
                surely(session, command, name, *rest)
            if command == b"KV.CREATE":
                surely(session, b"HSET", name, *fields)
        if str(surely(session, *words)).startswith("ERR "):
            return True
    return False


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    environment = {"KVNODE_COPY_RATE": "64KiB", "KVROUTER_REQUEST_DEADLINE": f"{DEADLINE_SECONDS}s"}
    for cluster in _running(tmp_path_factory.mktemp("cluster"), "--nodes", "3", environment=environment):
        cluster.wait_until_risen()
        yield cluster


@pytest.mark.parametrize("trouble", [dropped_tables, paused_operation, no_controller, no_majority])
def test_errors_keep_their_meaning_and_their_time(cluster, trouble):
    source, session = random.Random(f"{SEED} {trouble.__name__}"), Session(cluster.resp_port)
    # A subscriber is disconnected by some of these troubles.
    commands = [command for command in CommandTable(session.ask).commands if command.has_keys and not command.is_subscription]
    surely(session, b"DEL", *NAMES)
    surely(session, b"KV.CREATE", NAMES[0], b"IFMISSING")
    surely(session, b"HSET", NAMES[0], b"k", b"v")
    wrong = {}
    with trouble(cluster, source), ThreadPoolExecutor(len(commands)) as clients:
        end = time.monotonic() + TROUBLE_SECONDS
        while time.monotonic() < end:
            pipelines = [pipeline(source, first, commands) for first in commands]
            for words, error in itertools.chain(*clients.map(send, itertools.repeat(cluster.resp_port), pipelines)):
                word = str(error).partition(" ")[0]
                assert word in ERRORS, f"{shortened(words)} answers {error}, which is not documented"
                if word == "ERR":
                    wrong.setdefault((words[0], str(error)), words)
    cluster.wait_until_healthy(60)
    idle = cluster.kvctl("cluster", "wait", "--for", "idle")
    assert idle.returncode == 0, idle.stderr
    right = {error: shortened(words) for (_, error), words in wrong.items() if not can_be_wrong(session, words)}
    assert not right, f"answers to commands that are right, seed {SEED}: {right}"
    session.close()
