"""Clients whose transactions are too large to share an entry of the log."""

import random
from collections import Counter

import redis
from workload import UNKNOWN, Clients, kind_of, outcome_of

#: Many rows, so that most transactions during a move are the first on their records.
ROWS, WIDTH = 30, 300
#: So a record that is taken for missing shows.
START = 1_000


def fields(row):
    return [f"{column:03}:{row:02}" for column in range(WIDTH)]


class Tallies(Clients):
    """Each transaction raises all counters of a row, which lie all over a new table."""

    def __init__(self, cluster, table, seed, threads=1, pause=0):
        super().__init__(cluster, table, threads, pause)
        self.generator, self.errors = random.Random(seed), Counter()
        #: (row, the values that a transaction was answered), and the rows of those without an answer.
        self.answers, self.unknown = [], []
        assert cluster.kvctl("table", "create", table).returncode == 0
        cluster.redis().hset(table, mapping={field: START for row in range(ROWS) for field in fields(row)})

    def _work(self, _, client):
        row, pipeline = self.generator.randrange(ROWS), client.pipeline()
        for field in fields(row):
            pipeline.hincrby(self.table, field)
        try:
            self.answers.append((row, set(pipeline.execute())))
        except redis.RedisError as error:
            self.errors[kind_of(error)] += 1
            if outcome_of(error) == UNKNOWN:
                self.unknown.append(row)

    def succeeded(self):
        return len(self.answers)

    def check(self):
        assert self.answers
        torn = [(row, values) for row, values in self.answers if len(values) > 1]
        assert not torn, torn[:3]
        client = self.cluster.redis()
        for row in range(ROWS):
            [last] = set(client.hmget(self.table, fields(row)))
            steps = set(range(START + 1, int(last) + 1))
            told = [value for one, [value] in self.answers if one == row]
            assert len(set(told)) == len(told) and set(told) <= steps, (row, told, last)
            assert len(steps) <= len(told) + self.unknown.count(row), (row, told, last)
