"""A large table whose values can be recomputed from their keys, so that checking it needs no second copy."""

import random
from concurrent.futures import ThreadPoolExecutor

from conftest import Cluster
from test_node_commands import do

from movement.operations import KEY_BYTES, TABLE, key

#: Values are pieces of one random text. Their starts are far apart, and differ for this many records (a prime).
STARTS, STRIDE = 16_777_213, 1_000_003
BATCH_BYTES = 512 << 10
CONNECTIONS = 4


class Records:
    def __init__(self, cluster: Cluster, megabytes: int, value_bytes: int) -> None:
        self.count = max(2, megabytes * 10**6 // (KEY_BYTES + value_bytes))
        self.size = self.count * (KEY_BYTES + value_bytes)
        self._cluster, self._value_bytes = cluster, value_bytes
        self._client = cluster.redis(timeout=120)
        self._text = random.Random(1).randbytes(STARTS + value_bytes)

    def load(self, engine: str) -> None:
        do(self._cluster, "table", "create", TABLE, "--engine", engine)
        batch = max(1, min(500, BATCH_BYTES // self._value_bytes))

        def write(first: int) -> None:
            numbers = range(first, min(first + batch, self.count))
            self._client.hset(TABLE, mapping={key(number): self._value(number) for number in numbers})
        with ThreadPoolExecutor(CONNECTIONS) as pool:
            list(pool.map(write, range(0, self.count, batch)))
        self._cluster.wait_until_equal(600)

    def check(self, first: int = 0) -> None:
        """Fails if a record from `first` on is missing, wrong or unexpected."""
        middle = (first + self.count) // 2
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._check_range, (first, middle), (middle, self.count)))

    def _check_range(self, first: int, end: int) -> None:
        bounds = [*(("FROM", key(first)) if first else ()), *(("TO", key(end)) if end < self.count else ())]
        number, cursor = first, b""
        while cursor is not None:
            cursor, fields = self._client.execute_command("KV.LIST", TABLE, *bounds, "LIMIT", 10_000, "CURSOR", cursor)
            for found, value in zip(fields[0::3], fields[1::3], strict=True):
                assert found == key(number).encode(), f"expected key {key(number)}, found {found}"
                assert value == self._value(number), f"wrong value of key {key(number)}"
                number += 1
        assert number == end, f"the records end at {number} instead of {end}"

    def _value(self, number: int) -> bytes:
        start = number * STRIDE % STARTS
        return self._text[start:start + self._value_bytes]
