"""Whole sessions of clients, drawn from the router's own table of commands: alone, in pipelines, in transactions, without answers.
What a small model knows is compared. Of all else, whatever it is: an answer comes, or a documented error that says why; nothing
changes but what a command names; the connection goes on; no daemon ends.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import contextlib
import os
import random
import re
import socket

import pytest
import redis
from conftest import REPOSITORY, is_alive
from drawn_commands import NAMES, CommandTable, accepted_limits, resp
from test_redis_protocol import read_reply
from value_model import ANY, VALUE_MAX, foresee

pytestmark = [pytest.mark.rules, pytest.mark.real_timers]

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
LIMITS = accepted_limits()
#: More is another test's: a word of this size is copied some ten times until it is answered.
WORD_MAX, WORDS_MAX = 5 << 20, 70_000
#: First words of errors, as users find them in the manual.
ERRORS = set(re.findall(r"`([A-Z]+)`", "".join(re.findall(
    r"^\| (`[A-Z`, ]+) \|", (REPOSITORY / "docs/redis-protocol.md").read_text(), re.MULTILINE))))
#: They pass by themselves; behind the last one nobody knows what was done.
PASSING = ("TRYAGAIN", "UNAVAILABLE", "UNKNOWN")
#: The command came, and no answer was to come.
SILENCE = object()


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
            [words for name in NAMES for words in ([b"PEXPIRETIME", name], [b"GET", name], [b"HGETALL", name])]))
        values = {}
        for name in NAMES:
            deadline, text, flat = (next(answers) for _ in range(3))
            if deadline == b"-2":
                values[name] = None
            elif deadline != b"-1":
                values[name] = ANY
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
                values = {name: None if value is None or is_flushed and isinstance(value, bytes) else ANY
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
        named = {words[place] for words in commands if (command := self.table.named(words)) and command.is_write
                 for place in command.names(words)}
        for name, value in values.items():
            found = self.values[name]
            # A write that is refused may have made the table in which it would have been.
            is_right = found == value or ANY in (found, value) or name in named and (found, value) == ({}, None)
            self.expect(is_right, name, "is", found, "and not", value)
            parts = [*found, *found.values()] if isinstance(found, dict) else [found] if isinstance(found, bytes) else []
            self.expect(all(len(part) <= VALUE_MAX for part in parts), name, "has more than may be")
        dead = [name for name, pid in self.pids.items() if not is_alive(pid)]
        self.expect(not dead, dead, "ended")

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
    commands = judge.table.commands
    missing = {(command.name, option) for command in commands for option in command.options}
    for attempt in range(60):
        for command in commands:
            for option in command.options:
                if (command.name, option) in judge.reached:
                    continue
                drawn = [command.draw(source, option)]
                for _ in range(source.randrange(6)):
                    words = source.choice(commands).draw(source)
                    drawn.append(disturbed(source, words) if source.random() < 0.2 else words)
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


def test_at_and_around_every_limit(fresh_cluster, judge):
    """As the size of a word, as a number, and as how many there are."""
    source = random.Random(SEED)
    plain = [command for command in judge.table.commands if command.keys[0]]
    several = [command for command in judge.table.commands if command.takes_many]
    for most in dict.fromkeys(LIMITS.values()):
        for size in (most - 1, most, most + 1):
            drawn = []
            for word in [b"%d" % size, *[b"x" * size] * (3 if size <= WORD_MAX else 0)]:
                command = source.choice(plain)
                words = command.draw(source)
                words[source.randrange(len(command.path), len(words))] = word
                drawn.append(words)
            if size <= WORDS_MAX:
                drawn.append(source.choice(several).draw(source, times=size))
            session = Session(fresh_cluster.resp_port)
            answers = session.send(drawn)
            session.settle()
            judge.judge(drawn, answers)
            session.close()
