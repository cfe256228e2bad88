"""Whole sessions of clients, drawn from the router's own table of commands: alone, in pipelines, in transactions, without answers.
What a small model knows is compared. Of all else, whatever it is: an answer comes, or a documented error that says why; nothing
changes but what a command names; the connection goes on; no daemon ends.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import contextlib
import itertools
import os
import random
import re
import socket

import pytest
import redis
from conftest import REPOSITORY, is_alive
from drawn_commands import NAMES, SCRIPTS, CommandTable, accepted_limits, resp
from test_redis_protocol import read_reply
from value_model import ANY, VALUE_MAX, foresee

pytestmark = [pytest.mark.rules, pytest.mark.real_timers]

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
LIMITS = accepted_limits()
#: More is another test's: a word of this size is copied some ten times until it is answered.
WORD_MAX, WORDS_MAX = 5 << 20, 70_000
#: First words of errors, as users find them in the manual.
ERRORS = set(re.findall(r"`([A-Z]+)`", "".join(re.findall(
    r"^\| (`[A-Z`, ]+) \|", (REPOSITORY / "docs/develop/redis-protocol.md").read_text(), re.MULTILINE))))
#: They pass by themselves; behind the last one nobody knows what was done.
PASSING = ("TRYAGAIN", "UNAVAILABLE", "UNKNOWN")
#: The command came, and no answer was to come.
SILENCE = object()
#: By TYPE: the command that reads all of it, and the form in which the model holds it.
COLLECTIONS = {
    b"list": (b"LRANGE 0 -1", list), b"set": (b"SMEMBERS", frozenset),
    b"zset": (b"ZRANGE 0 -1 WITHSCORES", tuple), b"stream": (b"XRANGE - +", tuple),
}
#: By group of commands: one that creates a key on which they work.
CREATORS = {
    b"list": b"RPUSH 1 2 3 4", b"set": b"SADD 1 k l", b"sorted-set": b"ZADD 1 k 2 l", b"stream": b"XADD 1-0 k v",
    b"string": b"SET 1", b"generic": b"RPUSH 1 2", b"scripting": b"SET 1", b"pubsub": b"SET 1",
}


def on_key(text, name):
    command, *rest = text.split()
    return [command, name, *rest]


def is_error(answer):
    return isinstance(answer, redis.ResponseError)


def shortened(value):
    """For people: no word of megabytes."""
    match value:
        case bytes():
            return str(value) if len(value) < 60 else f"{value[:40]}... of {len(value)} bytes"
        case list() | tuple():
            return f"[{' '.join(map(shortened, value[:20]))}]"
        case dict():
            return "{" + ", ".join(f"{shortened(key)}: {shortened(one)}" for key, one in list(value.items())[:20]) + "}"
    return "?" if value is ANY else "(no answer)" if value is SILENCE else str(value)[:300]


class Session:
    """A connection that knows when answers come."""

    def __init__(self, port):
        self.port = port
        self.connect()

    def connect(self):
        self.socket = socket.create_connection(("127.0.0.1", self.port), timeout=20)
        self.stream = self.socket.makefile("rb")
        self.replies, self.is_queueing = "ON", False
        #: Somebody has asked for it.
        self.may_end = False

    def close(self):
        self.stream.close()
        self.socket.close()

    def ask(self, *words):
        return next(iter(self.send([words])), None)

    def send(self, commands):
        """The answer of each; all are sent before the first is read. None to those behind the end of the connection."""
        answers = []
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(b"".join(map(resp, commands)))
            for command in commands:
                words = [word.upper() for word in command]
                self.may_end |= words[0] == b"QUIT" or words[:2] == [b"CLIENT", b"KILL"]
                try:
                    is_answered = self.is_answered(words)
                    if is_answered and not self.stream.peek(1):
                        break
                    answers.append(read_reply(self.stream) if is_answered else SILENCE)
                except TimeoutError:
                    pytest.fail("\n".join(["no answer to the last of these:", *map(shortened, commands[:len(answers) + 1])]))
            else:
                return answers
        assert self.may_end, "\n".join(["the connection was closed:", *map(shortened, zip(commands, answers)), shortened(commands[-1])])
        self.close()
        self.connect()
        return answers

    def confirmations(self, words):
        """All replies to a command of the SUBSCRIBE family, in RESP2."""
        self.socket.sendall(resp(words) + resp([b"PING", b"end"]))
        replies = []
        while (reply := read_reply(self.stream)) not in (b"end", [b"pong", b"end"]):
            replies.append(reply)
        return replies

    def settle(self):
        """Until all that was sent has taken effect: the connection is as good as before."""
        if self.is_queueing:
            self.ask(b"DISCARD")
        if self.replies != "ON":
            self.ask(b"CLIENT", b"REPLY", b"ON")
        assert self.ask(b"ECHO", b"here") in (b"here", None)

    def is_answered(self, words):
        """Whether a command is answered here, which may be one that changes that."""
        replies, was_queueing = self.replies, self.is_queueing
        if words == [b"RESET"]:
            self.replies, self.is_queueing = "ON", False
            return True
        if words in ([b"MULTI"], [b"EXEC"], [b"DISCARD"]):
            self.is_queueing = words == [b"MULTI"]
        if replies == "SKIP":
            self.replies = "ON"
        if words[:2] == [b"CLIENT", b"REPLY"] and words[2:] in ([b"ON"], [b"OFF"], [b"SKIP"]) and not was_queueing:
            self.replies = words[2].decode() if replies != "OFF" or words[2] == b"ON" else "OFF"
            return self.replies == "ON"
        return replies == "ON"


class Judge:
    """Looks at all names behind each exchange of a session, and holds answers to what is known."""

    def __init__(self, cluster, table):
        self.table = table
        self.cluster = cluster
        self.pids = {name: cluster.pid(name) for name in cluster.daemons}
        self.values = self.look()
        self.reached = set()

    def look(self, commands=()):
        """What every name has behind these commands, for good: with a deadline it may be gone at any time."""
        # Not one that somebody has ended with CLIENT KILL.
        observer = Session(self.cluster.resp_port)
        # What only the leader had when it was answered is listed once a majority has it. A read of its key waits for that.
        observer.send([[b"HMGET", *words[1:10]] for words in commands if len(words) > 2 and words[1] in NAMES])
        answers = iter(observer.send(
            [words for name in NAMES for words in ([b"PEXPIRETIME", name], [b"TYPE", name], [b"GET", name], [b"HGETALL", name])]))
        values = {}
        for name in NAMES:
            deadline, kind, text, flat = (next(answers) for _ in range(4))
            if deadline == b"-2":
                values[name] = None
            elif deadline != b"-1":
                values[name] = ANY
            elif kind in COLLECTIONS:
                read, form = COLLECTIONS[kind]
                assert str(text).startswith("WRONGTYPE ") and str(flat).startswith("WRONGTYPE "), (name, kind, text, flat)
                values[name] = form(observer.ask(*on_key(read, name)))
            elif not is_error(text):
                values[name] = text
            else:
                values[name] = dict(zip(flat[0::2], flat[1::2]))
        for name, value in values.items():
            if isinstance(value, dict) and value:
                deadlines = observer.ask(b"HPEXPIRETIME", name, b"FIELDS", b"%d" % len(value), *value)
                if set(deadlines) != {b"-1"}:
                    values[name] = ANY
        observer.close()
        return values

    def judge(self, commands, answers):
        """What was sent, with what came of it."""
        self.story = [f"{shortened(words)} -> {shortened(answer)}" for words, answer in zip(commands, answers)]
        self.story.append(f"seed {SEED}; before: {shortened(self.values)}")
        values = dict(self.values)
        may_be_elsewhere = False
        for words, answer in self.carried_out(commands, answers):
            command = self.table.named(words)
            if is_error(answer):
                self.check_error(words, answer)
            if words[0].upper() == b"SELECT" and not is_error(answer):
                may_be_elsewhere = words[1:] != [b"0"]
            if words[0].upper() in (b"FLUSHDB", b"FLUSHALL"):
                is_flushed = answer == b"OK" and not may_be_elsewhere
                # A hash stays if it is a table.
                values = {name: None if value is None or is_flushed and value is not ANY and not isinstance(value, dict) else ANY
                          for name, value in values.items()}
            foreseen = None if may_be_elsewhere else foresee(words, values)
            is_open = is_error(answer) and str(answer).startswith(PASSING)
            if foreseen and not is_open:
                expected, changes = foreseen
                if is_error(answer):
                    self.expect(str(answer).startswith(str(expected)), words, "answers", answer, "and not", expected)
                elif answer is not SILENCE:
                    self.expect(answer == expected, words, "answers", answer, "and not", expected)
                values |= changes
            elif command and command.is_write and (is_open or command.takes_many or not is_error(answer)):
                values |= {words[place]: ANY for place in command.names(words) if words[place] in values}
            if command and is_error(answer) == command.is_refused:
                used = {word.upper() for word in words}
                self.reached |= {(command.name, option) for option in command.options if option is None or option in used}
        self.values = self.look(commands)
        for name, value in values.items():
            found = self.values[name]
            is_right = found == value or ANY in (found, value)
            self.expect(is_right, name, "is", found, "and not", value)
            parts = [*found, *found.values()] if isinstance(found, dict) else [found] if isinstance(found, bytes) else []
            self.expect(all(len(part) <= VALUE_MAX for part in parts), name, "has more than may be")
        dead = [name for name, pid in self.pids.items() if not is_alive(pid)]
        self.expect(not dead, dead, "ended")
        # Sessions draw KV.CREATE far less often than they delete a name, so they would hardly meet a table.
        if self.values[NAMES[0]] is None:
            self.cluster.redis().execute_command("KV.CREATE", NAMES[0])
            self.values[NAMES[0]] = {}

    def expect(self, holds, *what):
        if not holds:
            pytest.fail("\n".join([" ".join(map(shortened, what)), *self.story]), pytrace=False)

    def carried_out(self, commands, answers):
        """In the order in which they took effect; those of a transaction with what EXEC answers."""
        queue = None
        for words, answer in zip(commands, answers):
            name = words[0].upper() if len(words) == 1 else b""
            if queue is not None and name not in (b"EXEC", b"DISCARD", b"RESET", b"QUIT"):
                if is_error(answer):
                    self.check_error(words, answer)
                else:
                    queue.append(words)
                continue
            if name == b"EXEC" and queue and answer is not None and (not is_error(answer) or str(answer).startswith("UNKNOWN")):
                yield from zip(queue, answer if isinstance(answer, list) else [answer] * len(queue))
            # Also behind one that is refused: its client has sent the rest before it hears that.
            queue = [] if name == b"MULTI" else None
            yield words, answer

    def check_error(self, words, answer):
        word, _, reason = str(answer).partition(" ")
        self.expect(word in ERRORS and len(reason) > 8, words, "answers", answer, "which is not documented, or says no reason")


def exchange(source, commands):
    """The commands as clients send them."""
    way = source.choice(["alone", "pipeline", "pipeline", "transaction", "discarded", "silent", "skipped"])
    match way:
        case "transaction":
            return [[b"MULTI"], *commands, [b"EXEC"]]
        case "discarded":
            return [[b"MULTI"], *commands, [b"DISCARD"]]
        case "silent":
            return [[b"CLIENT", b"REPLY", b"OFF"], *commands, [b"CLIENT", b"REPLY", b"ON"]]
        case "skipped":
            return [words for command in commands for words in ([b"CLIENT", b"REPLY", b"SKIP"], command)]
        case "alone":
            return commands[:1]
    return commands


def disturbed(source, words):
    """One argument less, more or another one."""
    place = source.randrange(1, len(words) + 1)
    match source.randrange(3):
        case 0 if place < len(words):
            return words[:place] + words[place + 1:]
        case 1:
            return words[:place] + [source.choice(NAMES)] + words[place:]
    return words[:place] + [b"\xff" * source.randrange(3)] + words[place + 1:]


@pytest.fixture
def judge(fresh_cluster):
    fresh_cluster.wait_until_risen()
    return Judge(fresh_cluster, CommandTable(Session(fresh_cluster.resp_port).ask))


def test_whatever_is_in_the_table_is_answered_as_documented(fresh_cluster, judge):
    source = random.Random(SEED)
    # The others have a test of their own.
    commands = [command for command in judge.table.commands if not command.is_subscription]
    missing = {(command.name, option) for command in commands for option in command.options}
    for attempt in range(60):
        for command in commands:
            for option in command.options:
                if (command.name, option) in judge.reached:
                    continue
                drawn = [command.draw(source, option)]
                for _ in range(source.randrange(6)):
                    other = source.choice(commands)
                    words = other.draw(source)
                    drawn.append(other.with_short_timeout(disturbed(source, words)) if source.random() < 0.2 else words)
                source.shuffle(drawn)
                session = Session(fresh_cluster.resp_port)
                sent = exchange(source, drawn)
                answers = session.send(sent)
                session.settle()
                judge.judge(sent, answers)
                session.close()
        if missing <= judge.reached:
            break
    assert missing <= judge.reached, f"never taken, seed {SEED}: {sorted(missing - judge.reached, key=str)}"


def test_forms_are_accepted_and_show_where_the_keys_are(cluster):
    """Each option gets a reply that is not an error, on keys that are missing or of the right type."""
    source, session = random.Random(SEED), Session(cluster.resp_port)
    session.send([[b"SCRIPT", b"LOAD", script] for script in SCRIPTS])

    def accepted(command, option):
        for _ in range(500):
            words = command.draw(source, option)
            names = [words[place] for place in command.names(words)]
            creations = [on_key(CREATORS[command.group], name) for name in dict.fromkeys(names) if source.random() < 0.7]
            if command.group == b"stream" and source.random() < 0.5:
                creations += [[b"XGROUP", b"CREATE", name, b"k", b"0"] for name in names]
            *_, answer, keys = session.send([[b"DEL", *NAMES], *creations, words, [b"COMMAND", b"GETKEYS", *words]])
            if not is_error(answer) and names and option in [None, *words]:
                assert keys == names, shortened(words)
                return True
        return False

    commands = [command for command in CommandTable(session.ask).commands
                if command.has_keys and command.group in CREATORS and not command.is_subscription and not command.is_refused]
    assert {command.group for command in commands} == set(CREATORS)
    assert not [(command.name, option) for command in commands for option in command.options if not accepted(command, option)]
    session.close()


def test_subscriptions_are_confirmed_name_by_name(cluster):
    source, session = random.Random(SEED), Session(cluster.resp_port)
    commands = [command for command in CommandTable(session.ask).commands if command.is_subscription] * 30
    assert len(commands) == 6 * 30
    held = {b"": set(), b"p": set(), b"s": set()}
    for command in source.sample(commands, len(commands)):
        verb, *names = words = command.draw(source)
        kind, is_leaving = re.fullmatch(rb"([ps]?)(un)?subscribe", verb).groups()
        replies = session.confirmations(words)
        assert not any(map(is_error, replies)), (words, replies)
        confirmed = [name for _, name, _ in replies]
        if names:
            assert confirmed == names, words
        else:
            assert sorted(confirmed) == (sorted(held[kind]) or [None]), words
        for reply, name in zip(replies, confirmed):
            (held[kind].discard if is_leaving else held[kind].add)(name)
            count = len(held[b"s"]) if kind == b"s" else len(held[b""]) + len(held[b"p"])
            assert reply == [verb, name, b"%d" % count], words
        assert is_error(session.ask(b"ECHO", b"here")) == any(held.values())
    session.close()


def test_at_and_around_every_limit(fresh_cluster, judge):
    """As the size of a word, as a number, and as how many there are."""
    source = random.Random(SEED)
    commands = [command for command in judge.table.commands if not command.is_subscription]
    newer = (b"list", b"set", b"sorted-set", b"stream", b"scripting", b"pubsub")
    for most, is_newer in itertools.product(dict.fromkeys(LIMITS.values()), (False, True)):
        plain = [command for command in commands if command.has_keys and (command.group in newer) == is_newer]
        several = [command for command in commands if command.takes_many and (command.group in newer) == is_newer]
        for size in (most - 1, most, most + 1):
            drawn = []
            for word in [b"%d" % size, *[b"x" * size] * (3 if size <= WORD_MAX else 0)]:
                command = source.choice(plain)
                words = command.draw(source)
                words[source.randrange(len(command.path), len(words))] = word
                drawn.append(command.with_short_timeout(words))
            if size <= WORDS_MAX:
                drawn.append(source.choice(several).draw(source, times=size))
            session = Session(fresh_cluster.resp_port)
            answers = session.send(drawn)
            session.settle()
            judge.judge(drawn, answers)
            session.close()
