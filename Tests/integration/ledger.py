"""A client that writes down what its table held as of every version, and so what a restored one has to hold."""

import random
import time
from collections import Counter, defaultdict
from itertools import count
from typing import NamedTuple

import redis
from ballast import Ballast
from workload import UNKNOWN, Clients, kind_of, outcome_of

KEYS = 200
#: Only a clock tells on which side of a version a deletion lies: so many seconds from it, that is certain.
DOUBT = 10


def seconds_of(version):
    return int(version[:16], 16) / 1e9


class Change(NamedTuple):
    #: None: deleted.
    value: bytes | None
    #: Of a write that was acknowledged.
    sequencer: str | None
    start: float
    end: float
    is_certain: bool = True

    def is_in(self, moment):
        """Whether the state as of the version `moment` has it; None when that is open."""
        if moment is None:
            return True if self.is_certain else None
        if self.sequencer:
            return self.sequencer <= moment
        seconds = seconds_of(moment)
        if self.start > seconds + DOUBT:
            return False
        return True if self.is_certain and self.end < seconds - DOUBT else None


class Ledger:
    def __init__(self, table):
        self.table = table
        self._names = (f"k{number:06}".encode() for number in count())
        self.keys = [next(self._names) for _ in range(KEYS)]
        #: By key, in their order.
        self.changes = defaultdict(list)
        #: Of acknowledged writes.
        self.sequencers = []

    def note(self, place, change):
        self.changes[self.keys[place]].append(change)
        if change.sequencer:
            self.sequencers.append(change.sequencer)
        if not change.is_certain:
            # It may come about at any time: nobody writes there any more.
            self.keys[place] = next(self._names)

    def add_ballast(self, cluster):
        start, ballast = time.time(), Ballast(cluster, self.table)
        for key, value in ballast.records.items():
            self.changes[key].append(Change(value, ballast.sequencers[key], start, time.time()))

    def forget(self, before):
        """Nobody will ask for moments before that time."""
        self.sequencers = [one for one in self.sequencers if seconds_of(one) >= before]
        for changes in self.changes.values():
            settled = sum(change.is_certain and change.end < before - DOUBT for change in changes)
            del changes[:max(0, settled - 1)]

    def possible(self, key, moment):
        """What the key may have as of the version `moment`, or now: mostly one value."""
        held = {None}
        for change in self.changes[key]:
            is_in = change.is_in(moment)
            if is_in is False:
                break
            held = {change.value} | (set() if is_in else held)
        return held

    def check(self, records, moment=None):
        """Fails unless a table may have had these records then."""
        wrong = {key: (records.get(key), possible) for key in [*self.changes]
                 if records.get(key) not in (possible := self.possible(key, moment))}
        assert not wrong, f"{len(wrong)} records differ as of {moment}: {dict(list(wrong.items())[:5])}"
        assert records.keys() <= self.changes.keys(), records.keys() - self.changes.keys()


class Bookkeeper(Clients):
    """The only one who writes to the table of a ledger."""

    def __init__(self, cluster, ledger, seed, pause=0.01):
        super().__init__(cluster, ledger.table, 1, pause)
        self.ledger, self.generator = ledger, random.Random(seed)
        self.errors, self.answered = Counter(), 0

    def _work(self, _, client):
        place, value = self.generator.randrange(KEYS), b"%x" % self.generator.getrandbits(64)
        key, start, sequencer = self.ledger.keys[place], time.time(), None
        try:
            if self.generator.random() < 0.2:
                value = None
                client.execute_command("KV.DEL", self.table, key, *self._condition(key, value))
            else:
                sequencer = client.execute_command("KV.PUT", self.table, key, value, *self._condition(key, value)).decode()
        except redis.RedisError as error:
            self.errors[kind_of(error)] += 1
            if outcome_of(error) == UNKNOWN:
                self.ledger.note(place, Change(value, None, start, time.time(), is_certain=False))
            time.sleep(0.01)
        else:
            self.answered += 1
            self.ledger.note(place, Change(value, sequencer, start, time.time()))

    def _condition(self, key, value):
        return ()

    def succeeded(self):
        return self.answered


class Comparer(Bookkeeper):
    """Writes under conditions. Since it knows every version, it knows which of them hold."""

    def _work(self, number, client):
        if self.generator.random() < 0.2:
            self._write_in_vain(client)
        super()._work(number, client)

    def _condition(self, key, value):
        changes = self.ledger.changes.get(key)
        if changes and changes[-1].sequencer:
            return "IF", changes[-1].sequencer
        return () if value is None else ("IF", "ABSENT")

    def _write_in_vain(self, client):
        """If the record is as it once was. Should this come about later, the ledger's check finds it."""
        key = self.generator.choice(self.ledger.keys)
        former = [change.sequencer for change in self.ledger.changes.get(key, [])[:-1] if change.sequencer]
        if not former:
            return
        try:
            client.execute_command("KV.PUT", self.table, key, b"in vain", "IF", former[-1])
            self.errors[f"{key} was written as of its former version {former[-1]}"] += 1
        except redis.RedisError as error:
            if not str(error).startswith("CONDITION"):
                self.errors[kind_of(error)] += 1
