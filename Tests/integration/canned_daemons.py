"""What the console shows of daemons besides the nodes of `kvsim fleet`: routers that send telemetry, and full
`/debug/who` and `/debug/slow` pages. Nothing here responds to the controller's commands.
"""

import asyncio
import contextlib
import itertools
import json
import math
import random
import struct
import threading
import time

import fake_telemetry as telemetry
from conftest import run
from fake_cluster import HELLO, blob, frame, sequence

ROUTER = 2
#: The most that a page has.
LINES, SLOW_REQUESTS = 50, 128


def usage(place):
    operations = 2_000_000 // (place + 1)
    return {"operations": operations, "records": operations, "received_bytes": operations * 500, "sent_bytes": operations * 500,
            "effort": operations * 4_200}


class CannedDaemons:
    """`status` and `tables`: what the controller at `address` answers to these verbs."""

    def __init__(self, address, status, tables, routers):
        self.address, self.cluster, self.tables = address, int(status["cluster"], 16), tables[:LINES]
        self.version = run("kvnode", "--version").stdout.split()[1]
        self.nodes = [view["name"] for view in status["nodes"]]
        self.node_usage = {"span_ms": 60_000, "busy_ms": 20_000, "other_tables": usage(LINES),
                           "tables": [{"table": table["id"], **usage(place)} for place, table in enumerate(self.tables)]}
        self.tasks, self.servers, self.writers = [], [], []
        self.loop = asyncio.new_event_loop()
        #: The admin address for all nodes.
        self.node_admin = self.loop.run_until_complete(self.serve({"/debug/who": self.node_usage}))
        self.tasks += [self.loop.create_task(self.route(f"router-{number}")) for number in range(routers)]
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()

    def close(self):
        async def end():
            for task in self.tasks:
                task.cancel()
            for one in self.servers + self.writers:
                one.close()
            await asyncio.gather(*self.tasks, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(end(), self.loop).result(30)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()

    async def connect(self, name, addresses):
        host, _, port = self.address.rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        self.writers.append(writer)
        greeting = struct.pack("<BQII", ROUTER, self.cluster, 0, 0) + blob(name) + sequence([*map(blob, addresses), blob(self.version),
                                                                                              blob(telemetry.FEATURE)])
        writer.write(frame(HELLO, greeting))
        self.tasks.append(asyncio.create_task(self.send_telemetry(writer)))
        return reader, writer

    def telemetry_fields(self, moment):
        """Load that rises and falls every two minutes."""
        load = (1 + 0.3 * math.sin(moment / 20)) * random.uniform(0.9, 1.1)
        requests = load * telemetry.INTERVAL * 40_000
        fields = {telemetry.TRAFFIC: telemetry.traffic([int(requests * share) for share in (0.1, 0.3, 0.4, 0.17, 0.02 * load, 0.008, 0.002 * load)]),
                  telemetry.CPU: telemetry.numbers(load * 1e9), telemetry.MEMORY: telemetry.numbers((4 + load) * (1 << 24)),
                  telemetry.DESCRIPTORS: telemetry.numbers(900, 65_536)}
        return fields | {telemetry.CONNECTIONS: telemetry.numbers(500, 10_000)}

    async def send_telemetry(self, writer):
        """As a daemon that has run for a day: the first frame has its backlog."""
        await asyncio.sleep(random.random() * telemetry.INTERVAL)
        day = 86_400
        started, reports = time.monotonic() - day, []
        for uptime in itertools.count(day - (telemetry.BACKLOG - 1) * telemetry.INTERVAL, telemetry.INTERVAL):
            await asyncio.sleep(started + uptime + 0.01 - time.monotonic())
            reports.append(telemetry.report(uptime, self.telemetry_fields(started + uptime)))
            if uptime >= day:
                writer.write(frame(telemetry.TELEMETRY, telemetry.message(time.monotonic() - started, reports)))
                reports = []

    async def serve(self, pages):
        """The address of an admin server with these."""
        bodies = {path.encode(): json.dumps(page).encode() for path, page in pages.items()}

        async def answer(reader, writer):
            with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
                body = bodies.get((await reader.readuntil(b"\r\n\r\n")).split()[1], b"{}")
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%b" % (len(body), body))
            writer.close()

        self.servers.append(await asyncio.start_server(answer, "127.0.0.1", 0))
        return f"127.0.0.1:{self.servers[-1].sockets[0].getsockname()[1]}"

    def slow_request(self):
        took, node = random.randrange(100, 2_000), random.choice(self.nodes)
        return {"at": int(time.time() * 1_000) - random.randrange(86_400_000), "took_ms": took, "command": "HGET", "result": "ok",
                "table": random.choice(self.tables)["name"], "key": f"customer:{random.getrandbits(64):016x}", "bytes": 1_000,
                "client": f"service-{random.randrange(LINES)}", "user": "default", "address": "10.0.0.1:40000", "queue_ms": 0,
                "upstream_ms": took, "node": node, "tried": [{"node": node, "took_ms": took, "reason": None}]}

    async def route(self, name):
        clients = [{"name": f"service-{place}", "user": "default", "address": "10.0.0.1", **usage(place),
                    "tables": [table["name"] for table in self.tables[place % 10:][:3]]} for place in range(LINES)]
        step = int(time.time()) // 300
        answers = {"commands": 9_000_000, "errors": 3, "troubles_ms": 86_400_000,
                   "durations": [{"above_us": place and 50 << place, "count": 1 << 18 - place} for place in range(18)],
                   "troubles": [{"at": at * 300_000, "slow": at % 7, "errors": int(at % 40 == 0)} for at in range(step - 287, step + 1)]}
        tables = [{"table": table["name"], **usage(place)} for place, table in enumerate(self.tables)]
        admin = await self.serve({
            "/debug/who": self.node_usage | {"tables": tables, "clients": clients, "other_clients": usage(LINES), "answers": answers},
            "/debug/slow": {"requests": [self.slow_request() for _ in range(SLOW_REQUESTS)]}})
        reader, _ = await self.connect(name, [admin, admin])
        with contextlib.suppress(ConnectionError):
            while await reader.read(1 << 16):
                pass
