"""Clients that change collections of every type in every kind of database, and check each reply."""

import json
import random
import time
from collections import Counter
from collections.abc import Callable
from functools import cache
from itertools import count
from typing import Any

import redis
from collection_history import History, KeyGroup, RecoveryPoint, Version
from collection_model import Command, Contents, Edit, Editor, contents_from, read_commands
from conftest import Cluster
from redis.backoff import NoBackoff
from redis.retry import Retry
from workload import UNKNOWN, Clients, kind_of, outcome_of

Address = tuple[str, int]
DATABASES, SHARDED = (0, 1, 2), 2
SCRIPT = """
local replies = {}
for index, command in ipairs(cjson.decode(ARGV[1])) do replies[index] = redis.call(unpack(command)) end
return replies
"""


def create_sharded_database(cluster: Cluster) -> None:
    result = cluster.kvctl("database", "create", SHARDED, "--sharded", "--shards", 4)
    assert result.returncode == 0, result.stderr


class NotSent(Exception):
    """The router could not be reached."""


def send(pool: redis.ConnectionPool, commands: list[Command]) -> Any:
    """Sends the commands once. Returns the last reply as the router sent it, or raises it if it is an error."""
    try:
        connection = pool.get_connection()
    except redis.RedisError as error:
        raise NotSent(error) from error
    try:
        connection.send_packed_command(connection.pack_commands(commands))
        for _ in commands:
            try:
                reply = connection.read_response()
            except redis.ResponseError as error:
                reply = error
    finally:
        pool.release(connection)
    if isinstance(reply, Exception):
        raise reply
    return reply


def as_transaction(commands: list[Command]) -> list[Command]:
    return [("MULTI",), *commands, ("EXEC",)]


def as_script(commands: list[Command]) -> list[Command]:
    keys = sorted({command[1] for command in commands})
    words = [[word.decode() if isinstance(word, bytes) else str(word) for word in command] for command in commands]
    return [("EVAL", SCRIPT, len(keys), *keys, json.dumps(words))]


def _shown(reply: Any) -> str:
    """The `repr` of an error omits its message."""
    return f"[{', '.join(map(_shown, reply))}]" if isinstance(reply, list) else str(reply)[:100]


class Writer:
    """The only client of one group of keys at a time. It therefore knows the right reply to every command."""

    def __init__(self, history: History, name: str, generator: random.Random) -> None:
        self.history, self.errors, self.wrong, self.answered = history, Counter[str](), list[str](), 0
        self._generator, self._prefixes = generator, (f"{{{name}-{number}}}:" for number in count())
        self._begin_group()

    def _begin_group(self) -> None:
        self._group = KeyGroup(next(self._prefixes))
        self._editor = Editor(self._group.prefix, self._generator)
        self.history.groups.append(self._group)

    def add_ballast(self, pool: redis.ConnectionPool) -> None:
        self._write(pool, self._editor.ballast(), as_transaction)
        self._begin_group()

    def step(self, pool: redis.ConnectionPool) -> None:
        now, choice = self._group.versions[-1].contents, self._generator.random()
        try:
            if now == Contents():
                self._write(pool, self._editor.fill(), as_transaction)
            elif choice < 0.05:
                self._group.check(contents_from(send(pool, as_transaction(read_commands(self._group.prefix)))))
            elif choice < 0.5:
                self._write(pool, self._editor.command(now), list)
            else:
                self._write(pool, self._editor.transaction(now), as_script if choice < 0.65 else as_transaction)
                self._note_recovery_point(pool)
            self.answered += 1
        except NotSent:
            pass
        except redis.RedisError as error:
            self.errors[kind_of(error)] += 1
        except AssertionError as failure:
            self.wrong.append(f"database {self.history.database}: {failure}")
            self._begin_group()

    def _write(self, pool: redis.ConnectionPool, edit: Edit, form: Callable[[list[Command]], list[Command]]) -> None:
        start = time.monotonic()
        try:
            reply = send(pool, form(edit.commands))
        except redis.RedisError as error:
            if outcome_of(error) == UNKNOWN:
                self._group.versions.append(Version(edit.after, start))
                self._begin_group()
            raise
        self._group.versions.append(Version(edit.after, start, time.monotonic()))
        names = [command[:2] for command in edit.commands]
        assert ([reply] if form is list else reply) == edit.replies, f"{names} returned {_shown(reply):.500}"

    def _note_recovery_point(self, pool: redis.ConnectionPool) -> None:
        version = self._group.versions[-1]
        reply = send(pool, [("KV.GET", self._group.prefix + "receipt", "step")])
        assert reply and reply[0] == version.contents.receipt, f"{self._group.prefix}receipt is {reply}"
        self.history.points.append(RecoveryPoint(self.history, reply[1].decode(), self._group, version))


class Collections(Clients):
    """Needs `create_sharded_database`. `routers` returns those that clients may use now."""

    def __init__(self, cluster: Cluster, routers: Callable[[], list[Address]], seed: int, pause: float,
                 databases: tuple[int, ...] = DATABASES) -> None:
        # Two for each database, so that their commands share log entries.
        threads = 2 * len(databases)
        super().__init__(cluster, None, threads, pause)
        self.histories = [History(database, database == SHARDED) for database in databases]
        self._routers, self._name, self._pool = routers, f"c{seed}", cache(self._new_pool)
        self._writers = [
            Writer(self.histories[number // 2], f"{self._name}-{number}", random.Random(seed * 1000 + number))
            for number in range(threads)]
        for writer in self._writers[::2]:
            writer.add_ballast(self._pool(routers()[0], writer.history.database))

    @staticmethod
    def _new_pool(router: Address, database: int) -> redis.ConnectionPool:
        return redis.ConnectionPool(host=router[0], port=router[1], db=database, protocol=2, socket_timeout=30,
                                    socket_connect_timeout=2, retry=Retry(NoBackoff(), 0))

    def _work(self, number: int, _: object) -> None:
        writer, routers = self._writers[number], self._routers()
        writer.step(self._pool(routers[number % len(routers)], writer.history.database))

    def succeeded(self) -> int:
        """Counts every writer as the slowest one, so that progress means progress in every database."""
        return len(self._writers) * min(writer.answered for writer in self._writers)

    @property
    def errors(self) -> Counter[str]:
        return sum((writer.errors for writer in self._writers), Counter())

    def _reader(self, database: int, prefix: str = "") -> Callable[[str], Contents]:
        pool = self._pool(self._routers()[0], database)
        return lambda group: contents_from(send(pool, as_transaction(read_commands(prefix + group))))

    def check(self) -> list[list[Contents]]:
        """Fails after a wrong reply, and unless every acknowledged write is there. Returns what is there."""
        wrong = [text for writer in self._writers for text in writer.wrong]
        assert not wrong, "\n".join(wrong[:5])
        assert all(history.points for history in self.histories), f"no transaction succeeded: {self.errors}"
        return [history.check(self._reader(history.database)) for history in self.histories]

    def check_restored_database(self, point: RecoveryPoint, database: int) -> None:
        """`database` was restored with `kvctl table restore`."""
        point.history.check(self._reader(database), point)

    def check_restore_of_keys(self, point: RecoveryPoint) -> None:
        """Restores the keys beside the live ones with `kvctl keys restore`, and deletes them again."""
        database, prefix = point.history.database, "restored:"
        result = self.cluster.kvctl("keys", "restore", f"{{{self._name}-*", "--database", database,
                                    "--at", point.sequencer, "--prefix", prefix)
        assert result.returncode == 0, result.stdout + result.stderr
        point.history.check(self._reader(database, prefix), point)
        self._delete(point.history, prefix)

    def clear(self) -> None:
        for history in self.histories:
            self._delete(history, "")

    def _delete(self, history: History, prefix: str) -> None:
        for group in history.groups:
            keys = [prefix + group.prefix + kind for kind in Contents._fields]
            send(self._pool(self._routers()[0], history.database), [("DEL", *keys)])
