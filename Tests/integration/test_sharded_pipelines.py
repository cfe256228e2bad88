"""One real-process case for pipelines and multi-key commands in a sharded database. DatabaseTests has the others."""

from concurrent.futures import ThreadPoolExecutor

from conftest import wait_for


def test_a_pipeline_across_shards_keeps_each_key_in_order_and_wakes_a_worker(cluster):
    cluster.kvctl("database", "create", "3", "--sharded", "--shards", "8")
    client = cluster.redis(db=3, timeout=60)
    keys = [f"key{number}" for number in range(40)] + ["x{key0}", "y{key0}"]
    assert client.mset(dict.fromkeys(keys, 0))
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(cluster.redis(db=3, timeout=60).blpop, "jobs", 30)
        wait_for(lambda: client.info("clients")["blocked_clients"] == 1, what="the worker to block")
        pipeline = client.pipeline(transaction=False)
        for _ in range(5):
            for key in keys:
                pipeline.rpush(f"list:{key}", "x").incr(key)
        pipeline.mget(keys).rpush("jobs", "job")
        assert pipeline.execute() == [count for count in range(1, 6) for _ in range(2 * len(keys))] + [[b"5"] * len(keys), 1]
        assert worker.result() == (b"jobs", b"job")
    assert client.delete(*keys, *(f"list:{key}" for key in keys), "none") == 2 * len(keys)
