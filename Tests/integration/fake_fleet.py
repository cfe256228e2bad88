"""Hundreds of nodes and some routers in one Python process, around a real controller that has the metadata of `kvsim metadata`.

They hold no records. Nodes report replicas, shards and load as often as real ones, and lead what they are told to; all
other commands are left undone. Nodes and routers send telemetry, and answer `/debug/who` and `/debug/slow` with full pages.
"""

import asyncio
import collections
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
from fake_cluster import HELLO, HIGHEST, STANDING, Reader, blob, frame, sequence

REGISTER, REGISTERED, HEARTBEAT, COMMANDS, OUTCOMES = 7, 8, 9, 10, 11
NODE, ROUTER = 1, 2
FOLLOWER, LEADER = 1, 3
NOMINATE, TRANSFER = 2, 3
BEAT_SECONDS = 0.15
#: Heartbeats from one report of load to the next, and of heat.
LOAD_BEATS, HEAT_BEATS = 7, 70
#: That a report of load names at most, and that a router's pages have.
BUSY_SHARDS, LINES, SLOW_REQUESTS = 64, 50, 128


def rate(shard):
    """Requests per second: most have a few, some a hundred times as many."""
    return 300 if shard["id"] % 997 == 0 else 1 + shard["id"] % 7


class Group:
    def __init__(self, view, shards):
        self.id, self.shards = view["id"], shards
        self.replicas = {one["node"]: one["replica"] for one in view["replicas"]}
        self.term, self.leader = 1, None

    def report(self, node):
        own = self.replicas[node]
        leads = own == self.leader
        members = [struct.pack("<IBQ?", replica, 1, 1, False) for replica in self.replicas.values()] if leads else []
        return struct.pack("<IIBBQQQQQI?", self.id, own, LEADER if leads else FOLLOWER, 1, self.term, self.term, 1, 1, 1,
                           self.leader, leads) + sequence(members)


class Node:
    def __init__(self, fleet, view):
        self.fleet, self.view, self.name = fleet, view, view["name"]
        self.groups = [group for group in fleet.groups.values() if self.name in group.replicas]
        self.closing = 0
        self.notice()

    def notice(self):
        """Makes the parts of its heartbeats, which stay until others lead its groups."""
        self.has_news = False
        led = [group for group in self.groups if group.leader == group.replicas[self.name]]
        shards = [shard for group in led for shard in group.shards]
        self.replicas = sequence([group.report(self.name) for group in self.groups])
        self.sizes = sequence([struct.pack("<IIQQ?I", one["id"], one["epoch"], 200 << 20, 200_000, False, 0) for one in shards])
        self.load = sequence([struct.pack("<III", group.id, *[sum(map(rate, group.shards))] * 2) for group in led]) + sequence(
            [struct.pack("<IIII??BI", one["id"], one["epoch"], rate(one), rate(one), False, False, 0, 0)
             for one in sorted(shards, key=rate, reverse=True)[:BUSY_SHARDS]])
        self.heat = sequence([struct.pack("<IIIQQ", one["id"], *[rate(one) * 10] * 2, rate(one) * 20_000, rate(one) * 80) for one in shards])

    def heartbeat(self, number):
        if self.has_news:
            self.notice()
        disk = blob("/var/lib/rangekeeper/disk-0") + struct.pack("<B6Q", 1, 0, 1 << 40, 700 << 30, 300 << 30, 0, 0)
        nothing = sequence([])
        sizes, self.sizes = self.sizes, nothing
        # Not all at the same moment.
        turn = number + self.view["id"]
        return (struct.pack("<I4Q", self.view["id"], 1, number, 0, 0) + sequence([disk]) + self.replicas + sizes
                + (b"\1" + self.load if turn % LOAD_BEATS == 0 else b"\0") + nothing * 2 + struct.pack("<Q", self.closing) + nothing * 3
                + (nothing + self.heat if turn % HEAT_BEATS == 0 else b""))

    async def beat(self, writer):
        await asyncio.sleep(random.random() * BEAT_SECONDS)
        for number in range(1, 1 << 60):
            writer.write(frame(HEARTBEAT, self.heartbeat(number)))
            await asyncio.sleep(BEAT_SECONDS)

    def carry_out(self, reader):
        """The outcomes of those commands that stand before the first unknown one."""
        term, _, count = reader.take("QQI")
        outcomes = []
        for _ in range(count):
            number, action = reader.take("QB")
            if action not in (NOMINATE, TRANSFER):
                break
            group = self.fleet.groups[reader.take("I")]
            group.leader = reader.take("I")
            group.term = reader.take("Q") if action == NOMINATE else group.term + 1
            for name in group.replicas:
                self.fleet.nodes[name].has_news = True
            outcomes.append(struct.pack("<QQB16x", number, term, 0))
        return outcomes

    async def run(self):
        view = self.view
        admin = await self.fleet.serve({"/debug/who": self.fleet.node_usage})
        reader, writer = await self.fleet.connect(NODE, view["id"], self.name, ["", ""])
        writer.write(frame(REGISTER, struct.pack("<IQQ", view["id"], self.fleet.cluster, 1) + b"".join(
            map(blob, (self.name, view["rpc"], admin, view["zone"]))) + b"\0" + sequence([blob("/var/lib/rangekeeper/disk-0")])))
        async for kind, body in frames(reader):
            if kind == REGISTERED:
                self.fleet.tasks.append(asyncio.create_task(self.beat(writer)))
            elif kind == COMMANDS:
                writer.write(frame(OUTCOMES, sequence(self.carry_out(Reader(body)))))
            elif kind == STANDING and body[0]:
                self.closing = struct.unpack("<Q", body[-9:-1])[0]


async def frames(reader):
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            count, _, kind = struct.unpack_from("<IIB", await reader.readexactly(12))
            yield kind, await reader.readexactly(count)


def usage(place):
    operations = 2_000_000 // (place + 1)
    return {"operations": operations, "records": operations, "received_bytes": operations * 500, "sent_bytes": operations * 500,
            "effort": operations * 4_200}


class FakeFleet:
    """`status`, `tables` and `shards`: what the controller at `address` answers to these verbs."""

    def __init__(self, address, status, tables, shards, routers):
        self.address, self.cluster, self.tables = address, int(status["cluster"], 16), tables[:LINES]
        self.version = run("kvnode", "--version").stdout.split()[1]
        held = collections.defaultdict(list)
        for shard in shards:
            held[shard["group"]].append(shard)
        self.groups = {view["id"]: Group(view, held[view["id"]]) for view in status["groups"]}
        leaders = collections.Counter()
        for group in self.groups.values():
            name = min(group.replicas, key=leaders.__getitem__)
            leaders[name] += 1
            group.leader = group.replicas[name]
        self.nodes = {view["name"]: Node(self, view) for view in status["nodes"]}
        self.node_usage = {"span_ms": 60_000, "busy_ms": 20_000, "other_tables": usage(LINES),
                           "tables": [{"table": table["id"], **usage(place)} for place, table in enumerate(self.tables)]}
        self.tasks, self.servers, self.writers = [], [], []
        self.loop = asyncio.new_event_loop()
        runs = [node.run() for node in self.nodes.values()] + [self.route(f"router-{number}") for number in range(routers)]
        self.tasks += map(self.loop.create_task, runs)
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

    async def connect(self, role, node, name, addresses):
        host, _, port = self.address.rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        self.writers.append(writer)
        greeting = struct.pack("<BQII", role, self.cluster, node, 0) + blob(name) + sequence([*map(blob, addresses), blob(self.version),
                                                                                              blob(telemetry.FEATURE)])
        writer.write(frame(HELLO, greeting, (1, HIGHEST)))
        self.tasks.append(asyncio.create_task(self.send_telemetry(role, writer)))
        return reader, writer

    def telemetry_fields(self, role, moment):
        """Load that rises and falls every two minutes."""
        load = (1 + 0.3 * math.sin(moment / 20)) * random.uniform(0.9, 1.1)
        requests = load * telemetry.INTERVAL * (4_000 if role == NODE else 40_000)
        fields = {telemetry.TRAFFIC: telemetry.traffic([int(requests * share) for share in (0.1, 0.3, 0.4, 0.17, 0.02 * load, 0.008, 0.002 * load)]),
                  telemetry.CPU: telemetry.numbers(load * 1e9), telemetry.MEMORY: telemetry.numbers((4 + load) * (1 << 30 if role == NODE else 1 << 24)),
                  telemetry.DESCRIPTORS: telemetry.numbers(900, 65_536)}
        if role == ROUTER:
            return fields | {telemetry.CONNECTIONS: telemetry.numbers(500, 10_000)}
        file_system = blob("") + telemetry.numbers(0, 324 << 30, 1 << 40)
        return fields | {telemetry.DISK: sequence([file_system]), telemetry.COPIED: telemetry.numbers(max(0, load - 1) * 4e6),
                         telemetry.FOLLOWERS: sequence([blob(random.choice(list(self.nodes))) + telemetry.numbers(load * 20)])}

    async def send_telemetry(self, role, writer):
        """As a daemon that has run for a day: the first frame has its backlog."""
        await asyncio.sleep(random.random() * telemetry.INTERVAL)
        day = 86_400
        started, reports = time.monotonic() - day, []
        for uptime in itertools.count(day - (telemetry.BACKLOG - 1) * telemetry.INTERVAL, telemetry.INTERVAL):
            await asyncio.sleep(started + uptime + 0.01 - time.monotonic())
            reports.append(telemetry.report(uptime, self.telemetry_fields(role, started + uptime)))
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
        took, node = random.randrange(100, 2_000), random.choice(list(self.nodes))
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
        reader, _ = await self.connect(ROUTER, 0, name, [admin, admin])
        async for _ in frames(reader):
            pass
