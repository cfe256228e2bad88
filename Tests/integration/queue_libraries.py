"""Producers and workers of unmodified queue libraries, for test_library_recovery.py.

    queue_libraries.py LIBRARY URL QUEUE RECORD work|hang

starts a worker. It appends the number of each job to the file RECORD, and with `hang` never finishes one. Only the
timers by which a library notices a dead worker are shorter than their defaults.
"""

import asyncio
import sys
import threading

import redis

PADDING = "x" * 1_000
#: The jobs that a worker runs at once.
CONCURRENCY = 8
DEAD_AFTER_MILLISECONDS = 3_000
#: BullMQ sends a bulk again if redis-py times out, which adds its jobs twice. The manual advises bulks of this size.
BULK_JOBS = 250


class Dramatiq:
    def __init__(self, url, queue):
        from dramatiq.brokers.redis import RedisBroker

        self.queue = queue
        self.broker = RedisBroker(
            url=url, namespace=queue, heartbeat_timeout=DEAD_AFTER_MILLISECONDS, maintenance_chance=50_000)

    def submit(self, numbers):
        from dramatiq import Message

        for number in numbers:
            self.broker.enqueue(Message(self.queue, "job", (number, PADDING), {}, {}))

    def purge(self):
        self.broker.flush(self.queue)

    def waiting(self):
        return self.broker.do_qsize(self.queue)

    def work(self, record, hangs):
        import dramatiq

        @dramatiq.actor(broker=self.broker, queue_name=self.queue)
        def job(number, _):
            record(number)
            if hangs:
                threading.Event().wait()

        self.broker.emit_after("process_boot")
        dramatiq.Worker(self.broker, worker_threads=CONCURRENCY).start()
        threading.Event().wait()


class BullMQ:
    def __init__(self, url, queue):
        self.url, self.queue = url, queue

    def call(self, method, *arguments):
        from bullmq import Queue

        async def run():
            queue = Queue(self.queue, {"connection": self.url})
            try:
                return await getattr(queue, method)(*arguments)
            finally:
                await queue.close()

        return asyncio.run(run())

    def submit(self, numbers):
        for first in range(0, len(numbers), BULK_JOBS):
            self.call("addBulk", [{"name": "job", "data": [number, PADDING]} for number in numbers[first:first + BULK_JOBS]])

    def purge(self):
        self.call("drain")

    def waiting(self):
        return self.call("getWaitingCount")

    def work(self, record, hangs):
        from bullmq import Worker

        async def job(job, _):
            record(job.data[0])
            if hangs:
                await asyncio.Event().wait()

        async def run():
            Worker(self.queue, job, {"connection": self.url, "concurrency": CONCURRENCY, "stalledInterval": 1_000,
                                     "lockDuration": DEAD_AFTER_MILLISECONDS})
            await asyncio.Event().wait()

        asyncio.run(run())


class Taskiq:
    def __init__(self, url, queue):
        self.url, self.queue = url, queue

    def broker(self):
        from taskiq_redis import RedisStreamBroker

        return RedisStreamBroker(self.url, queue_name=self.queue, idle_timeout=DEAD_AFTER_MILLISECONDS)

    def submit(self, numbers):
        from taskiq.kicker import AsyncKicker

        async def run():
            broker = self.broker()
            await broker.startup()
            for number in numbers:
                await AsyncKicker("job", broker, {}).kiq(number, PADDING)
            await broker.shutdown()

        asyncio.run(run())

    def purge(self):
        """The library has no call for this; its users trim the stream."""
        redis.Redis.from_url(self.url).xtrim(self.queue, 0, approximate=False)

    def waiting(self):
        return redis.Redis.from_url(self.url).xlen(self.queue)

    def work(self, record, hangs):
        from taskiq.api import run_receiver_task

        broker = self.broker()

        @broker.task("job")
        async def job(number, _):
            record(number)
            if hangs:
                await asyncio.Event().wait()

        async def run():
            await broker.startup()
            await run_receiver_task(broker, max_async_tasks=CONCURRENCY)

        asyncio.run(run())


class SocketIO:
    """A server whose clients get the events that any process emits. QUEUE is its port."""

    def __init__(self, url, port):
        self.url, self.port = url, int(port)

    def work(self, *_):
        import socketio
        from aiohttp import web

        application = web.Application()
        # Tests freeze this process, and a client disconnects if a ping is 5 s late.
        socketio.AsyncServer(
            async_mode="aiohttp", client_manager=socketio.AsyncRedisManager(self.url), ping_interval=600).attach(application)
        web.run_app(application, host="127.0.0.1", port=self.port, print=None)


def main(library, url, queue, path, mode):
    with open(path, "ab", buffering=0) as file:
        globals()[library](url, queue).work(lambda number: file.write(b"%d\n" % number), mode == "hang")


if __name__ == "__main__":
    main(*sys.argv[1:])
