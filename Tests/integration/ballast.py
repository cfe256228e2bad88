"""Records that make a shard large enough to be copied in slices: up to one block moves through the log instead."""

import random
from collections.abc import Iterable

from conftest import Cluster

VALUE_BYTES = 8 << 10
#: More than a block, sorted after the keys that clients use. Those are then copied in slices too.
TRAILING_KEYS = [b"zz-ballast-%02d" % number for number in range(40)]


class Ballast:
    def __init__(self, cluster: Cluster, table: str, keys: Iterable[bytes] = TRAILING_KEYS) -> None:
        self._cluster, self._table = cluster, table
        self.records = {key: random.Random(key).randbytes(VALUE_BYTES) for key in keys}
        with cluster.redis(timeout=60) as client, client.pipeline(transaction=False) as pipeline:
            for key, value in self.records.items():
                # The table's own level may allow a failover to lose writes.
                pipeline.execute_command("KV.PUT", table, key, value, "ACKS", "MAJORITY")
            self.sequencers = {key: reply[0].decode() for key, reply in zip(self.records, pipeline.execute(), strict=True)}

    def check(self) -> None:
        stored = self._cluster.redis(timeout=60).hgetall(self._table)
        wrong = [key for key, value in self.records.items() if stored.get(key) != value]
        assert not wrong, f"{self._table}: {len(wrong)} ballast records are missing or wrong: {wrong[:3]}"
