"""Clients that use strings, counters, deadlines, small hashes and transactions while a test does harm, and
what they saw."""

import random
import time
from collections import Counter
from dataclasses import dataclass, replace
from math import inf

import redis
from conftest import wait_for
from history import ANY, Call, inexplicable
from workload import Clients, kind_of

#: How much later than by the clock of this machine a key may end, in seconds: leaders judge, by their versions' time.
LATE = 0.02


@dataclass
class Step:
    """One command, or a whole transaction, and what it does to a subject's state, as in `Call`."""

    commands: list
    effect: object
    #: The only name of its subject that it is about. Commands of one connection keep their order for each name.
    name: str | None = None
    #: The deadline that it gives, in seconds from when it takes effect, and what the state calls it.
    lasting: float | None = None
    deadline: int | None = None


def at_once(commands, effect):
    return Step([("MULTI",), *commands, ("EXEC",)], effect)


def text(number):
    return None if number is None else b"%d" % number


class Subject:
    """Names whose state is judged as one."""

    def __init__(self, name):
        self.name = name
        self.names = [name]
        self.calls = []

    def turn(self, session, generator):
        """What a client does next: mostly one step, else several without waiting for answers."""
        count = 1 if generator.random() < 0.8 else generator.randint(2, 8)
        steps = [self.step(session, generator) for _ in range(count)]
        session.take(self, [one for one in steps if session.deadlines or one.lasting is None])


class Number(Subject):
    """A string that is a number, or missing, and the deadline that it has."""

    state = (None, None)

    def step(self, session, generator):
        new, name = session.unique() * 1_000_000, self.name
        lasting = generator.choice((20, 100, 400, 1500))
        return generator.choices((
            Step([("GET", name)], lambda state: (state, text(state[0]))),
            Step([("INCR", name)], lambda state: (((state[0] or 0) + 1, state[1]), (state[0] or 0) + 1)),
            Step([("SET", name, new)], lambda _: ((new, None), b"OK")),
            Step([("SET", name, new, "NX")],
                 lambda state: ((new, None), b"OK") if state[0] is None else (state, None)),
            Step([("DEL", name)], lambda state: ((None, None), int(state[0] is not None))),
            Step([("GETDEL", name)], lambda state: ((None, None), text(state[0]))),
            Step([("SET", name, new, "PX", lasting)], lambda _: ((new, new), b"OK"), None, lasting / 1000, new),
            Step([("PEXPIRE", name, lasting)],
                 lambda state: (state, 0) if state[0] is None else ((state[0], new), 1), None, lasting / 1000, new),
        ), (6, 6, 2, 3, 2, 1, 1, 2))[0]

    @staticmethod
    def end(deadline):
        """Of the string, unless it has another deadline by now."""
        return lambda state: ((None, None) if state[1] == deadline else state, None)


class Fields(Subject):
    """A hash with two counters. One that grows gets so much else that it gets pages, until it is deleted."""

    #: The counters, whether there is anything else, and the deadlines of the counters and of all.
    state = GONE = (None, None, False, None, None, None)

    def __init__(self, name, grows=False):
        super().__init__(name)
        self.grows = grows

    def with_(self, state, changes):
        """A hash without fields is gone, and so is its deadline."""
        new = tuple(changes.get(place, value) for place, value in enumerate(state))
        return self.GONE if new[:3] == self.GONE[:3] else new

    def step(self, session, generator):
        name, which, by, new = self.name, generator.choice((0, 1)), generator.randrange(1, 1000), session.unique()
        field, lasting = "ab"[which], generator.choice((20, 100, 400, 1500))
        # In a table each field keeps an order of its own.
        own, other = (field, f"filler{new}") if self.grows else (None, None)

        def add(state, *amounts):
            sums = [(old or 0) + more for old, more in zip(state, amounts)]
            return self.with_(state, {place: sum for place, sum in enumerate(sums) if amounts[place]}), sums

        def add_one(state):
            state, sums = add(state, *((0, by) if which else (by, 0)))
            return state, sums[which]

        return generator.choices((
            Step([("HGET", name, field)], lambda state: (state, text(state[which])), own),
            Step([("HINCRBY", name, field, by)], add_one, own),
            at_once([("HINCRBY", name, "a", by), ("HINCRBY", name, "b", -by)], lambda state: add(state, by, -by)),
            at_once([("HGET", name, "a"), ("HGET", name, "b")],
                    lambda state: (state, [text(state[0]), text(state[1])])),
            Step([("DEL", name)], lambda state: (self.GONE, int(state != self.GONE))),
            # No table expires.
            Step([("PEXPIRE", name, lasting)],
                 lambda state: (self.with_(state, {5: new}), int(state != self.GONE)), None, lasting / 1000, new),
            Step([("HSET", name, f"filler{new}", "v" * 2_000)], lambda state: (self.with_(state, {2: True}), 1), other),
            # A table without records stays, so these are for hashes that become none.
            Step([("HDEL", name, field)],
                 lambda state: (self.with_(state, {which: None, 3 + which: None}), int(state[which] is not None))),
            Step([("HPEXPIRE", name, lasting, "FIELDS", 1, field)],
                 lambda state: (state, [-2]) if state[which] is None else (self.with_(state, {3 + which: new}), [1]),
                 None, lasting / 1000, new),
        ), (6, 6, 3, 2, 0.3, 0.1, 6, 0, 0) if self.grows else (6, 6, 3, 2, 1, 1, 0, 1, 2))[0]

    def end(self, deadline):
        def effect(state):
            if deadline not in state[3:]:
                return state, None
            which = state.index(deadline, 3) - 3
            return self.GONE if which == 2 else self.with_(state, {which: None, 3 + which: None}), None
        return effect


class Places(Subject):
    """Three strings that are made, moved and removed together."""

    state = (None, None, None)

    def __init__(self, name):
        super().__init__(name)
        self.names = [f"{{{name}}}:{place}" for place in range(3)]

    def step(self, session, generator):
        new = session.unique()
        source, target, other = generator.sample(range(3), 3)
        one, two = self.names[source], self.names[target]

        def put(state, *changes):
            return tuple(dict(changes).get(place, value) for place, value in enumerate(state))

        def rename(state, is_careful=False):
            if state[source] is None:
                return state, "no such key"
            if is_careful and state[target] is not None:
                return state, 0
            return put(state, (source, None), (target, state[source])), 1 if is_careful else b"OK"

        return generator.choices((
            Step([("GET", one)], lambda state: (state, text(state[source])), one),
            at_once([("GET", name) for name in self.names], lambda state: (state, [text(value) for value in state])),
            Step([("SET", one, new)], lambda state: (put(state, (source, new)), b"OK"), one),
            Step([("MSETNX", one, new, two, -new)],
                 lambda state: (state, 0) if state[source] or state[target] else (
                     put(state, (source, new), (target, -new)), 1)),
            Step([("RENAME", one, two)], rename),
            Step([("RENAMENX", one, two)], lambda state: rename(state, is_careful=True)),
            at_once([("DEL", one, two), ("APPEND", self.names[other], 7)],
                    lambda state: (put(state, (source, None), (target, None), (other, int(f"{state[other] or ''}7"))),
                                   [sum(state[place] is not None for place in (source, target)),
                                    len(f"{state[other] or ''}7")])),
        ), (4, 3, 2, 3, 3, 3, 1))[0]


class Accounts(Subject):
    """Two strings and a field of a small hash, between which amounts move: their sum stays."""

    state = (1000, 1000, 1000)

    def __init__(self, name):
        super().__init__(name)
        self.names = [f"{{{name}}}:{account}" for account in "abh"]

    def open(self, client):
        client.mset(dict(zip(self.names[:2], self.state)))
        client.hset(self.names[2], "k", self.state[2])

    def command(self, account, word, *arguments):
        if account == 2:
            return f"H{word}", self.names[2], "k", *arguments
        return word, self.names[account], *arguments

    def turn(self, session, generator):
        if generator.random() < 0.4:
            self.move_watched(session, *generator.sample(range(3), 2), generator.randrange(1, 1000))
        else:
            super().turn(session, generator)

    def step(self, session, generator):
        one, amount = generator.randrange(3), generator.randrange(1, 1000)
        part = generator.choice((0, amount // 2))
        changes = [-amount, amount - part, part]
        generator.shuffle(changes)

        def move(state):
            new = tuple(old + more for old, more in zip(state, changes))
            return new, [sum for sum, more in zip(new, changes) if more]

        return generator.choice((
            Step([self.command(one, "GET")], lambda state: (state, text(state[one])), self.names[one]),
            at_once([self.command(one, "GET") for one in range(3)],
                    lambda state: (state, [text(one) for one in state])),
            at_once([self.command(one, "INCRBY", more) for one, more in enumerate(changes) if more], move)))

    def move_watched(self, session, source, target, amount):
        """As programs do that compute the new values themselves."""
        both = (source, target)
        if session.ask([("WATCH", *(self.names[one] for one in both))]) != [b"OK"]:
            session.ask([("UNWATCH",)])
            return
        seen = session.take(self, [
            Step([self.command(one, "GET")], lambda state, one=one: (state, text(state[one])), self.names[one])
            for one in both])
        if any(call is None or call.answer is ANY for call in seen):
            session.ask([("UNWATCH",)])
            return
        old = [int(call.answer) for call in seen]
        new = {source: old[0] - amount, target: old[1] + amount}

        def effect(state):
            if [state[source], state[target]] != old:
                return state, "nothing, for these are not the values that were watched"
            return (tuple(new.get(one, value) for one, value in enumerate(state)),
                    [0 if one == 2 else b"OK" for one in both])

        session.take(self, [at_once([self.command(one, "SET", new[one]) for one in both], effect)], is_watched=True)


class Session:
    """One client's connection, which never repeats a command."""

    def __init__(self, number, client, deadlines):
        self.connection = client.connection_pool.make_connection()
        self.deadlines = deadlines
        self.number, self.count = number, 0
        self.answered, self.aborted, self.errors = 0, 0, Counter()

    def unique(self):
        self.count += 1
        return self.count * 100 + self.number

    def ask(self, commands):
        return list(self._answers(commands))

    def _answers(self, commands):
        """The answers to commands that are sent at once, errors among them, each as it comes."""
        lost = None
        for number in range(len(commands)):
            try:
                if number == 0:
                    self.connection.send_packed_command(self.connection.pack_commands(commands))
                answer = lost or self.connection.read_response()
            except redis.ResponseError as error:
                answer = error
            except redis.RedisError as error:
                self.connection.disconnect()
                answer = lost = error
            if isinstance(answer, redis.RedisError):
                self.errors[kind_of(answer)] += 1
            yield answer

    def take(self, subject, steps, is_watched=False):
        """Takes them without waiting in between. A call for each; None for one that did nothing."""
        start, calls, certain = time.monotonic(), [], []
        answers = self._answers([command for step in steps for command in step.commands])
        for step in steps:
            *_, answer = [next(answers) for _ in step.commands]
            before = tuple(call for name, call in certain if None in (name, step.name) or name == step.name)
            call = self._call(step, answer, start, before, is_watched)
            calls.append(call)
            if call is None:
                continue
            subject.calls.append(call)
            if call.is_certain:
                self.answered += 1
                certain.append((step.name, call))
            if step.deadline is not None and answer not in (0, [-2]):
                subject.calls.append(Call(
                    f"end of {call.text}", subject.end(step.deadline), None,
                    start + step.lasting - 0.002, call.end + step.lasting + LATE, call.is_certain))
        return calls

    def _call(self, step, answer, start, before, is_watched):
        words = " ".join(str(word)[:30] for command in step.commands for word in command)
        said = f"{self.number}: {words}"
        if answer is None and is_watched:
            self.aborted += 1
            return None
        if str(answer) == "no such key":
            # Of RENAME: it tells of the state.
            return Call(said, step.effect, str(answer), start, time.monotonic(), after=before)
        if isinstance(answer, redis.ResponseError) and not str(answer).startswith("UNKNOWN"):
            # Every error but this one says that nothing was done.
            return None
        if isinstance(answer, redis.RedisError):
            return Call(said, step.effect, ANY, start, inf, is_certain=False)
        return Call(said, step.effect, answer, start, time.monotonic(), after=before)


class Names(Clients):
    """Threads that each take turns with random subjects, by the routers of `clients`. Among the names lie others
    that nobody changes, so that it takes a while to copy them. Without `deadlines` no wall clock matters."""

    def __init__(self, cluster, clients, threads=8, seed=1, pause=0.002, others=5_000, deadlines=True):
        super().__init__(cluster, None, threads, pause)
        clients[0].mset({f"{chr(ord('a') + number % 26)}{number:05d}": "v" * 200 for number in range(others)})
        accounts = [Accounts(letter) for letter in "dp"]
        self.subjects = [
            *(Number(f"{letter}:number") for letter in "cgmrw"), *accounts, Places("h"), Places("t"),
            Fields("f:small"), Fields("k:small"), Fields("n:grows", grows=True), Fields("u:grows", grows=True)]
        self.sessions = [Session(number, clients[number % len(clients)], deadlines) for number in range(threads)]
        self._generators = [random.Random(seed * 1000 + number) for number in range(threads)]
        for one in accounts:
            one.open(clients[0])

    def _work(self, number, _):
        session, generator = self.sessions[number], self._generators[number]
        try:
            session.connection.connect()
        except redis.ConnectionError:
            # The router is down: no need to knock at full speed.
            time.sleep(0.01)
        else:
            generator.choice(self.subjects).turn(session, generator)

    def succeeded(self):
        """How many steps were answered so far."""
        return sum(session.answered for session in self.sessions)

    def errors(self):
        return sum((session.errors for session in self.sessions), Counter())

    def clear(self):
        """For others that begin with the same names."""
        client, names = self.cluster.redis(), [name for subject in self.subjects for name in subject.names]
        # A table is there for as long as something works on it.
        wait_for(lambda: client.delete(*names) + 1, what="the end of all names")

    def check(self):
        """Fails unless the calls of each subject have an order that explains their answers, and unless that ends with
        a single wrong answer among them."""
        wrong = {subject.name: found for subject in self.subjects
                 if (found := inexplicable(subject.calls, subject.state))}
        assert not wrong, "\n".join(f"{name}: {found}" for name, found in wrong.items())
        for subject in self.subjects:
            if isinstance(subject, Accounts):
                end = f"GET {subject.names[1]} HGET {subject.names[2]} k EXEC"
                true = next(call for call in subject.calls if call.is_certain and call.text.endswith(end))
                lie = replace(true, answer=[text(int(true.answer[0]) + 1), *true.answer[1:]], after=())
                assert inexplicable([*subject.calls, lie], subject.state), f"nobody sees through {lie}"
