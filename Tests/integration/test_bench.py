"""kvbench alone, against a server that stalls and refuses on purpose."""

import asyncio
import json
import shutil
import ssl
import subprocess
import threading
import time
from xml.etree import ElementTree

import pytest
from conftest import free_port, run


RECORDS = 20


class SlowServer:
    """Answers SET, GET, MSET and MGET. `verdict(key)` says with what: None stands for an OK, a number for one
    after so many seconds, no bytes for a connection that is closed. WAIT finds one replica, and AUTH is kept: a
    password that is a number takes so many seconds."""

    def __init__(self, verdict, tls=None):
        self.verdict = verdict
        self.user = None
        self.keys = {}
        self.commands = {}
        self.sizes = {}
        self.values = set()
        self.port = free_port()
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        self.server = asyncio.run_coroutine_threadsafe(
            asyncio.start_server(self.serve, "127.0.0.1", self.port, ssl=tls), self.loop).result(10)

    async def serve(self, reader, writer):
        try:
            while True:
                words = []
                for _ in range(int((await reader.readline())[1:])):
                    count = int((await reader.readline())[1:])
                    words.append((await reader.readexactly(count + 2))[:-2])
                if words[0] == b"AUTH":
                    self.user = words[1:]
                    await asyncio.sleep(float(words[-1]) if words[-1].isdigit() else 0)
                    writer.write(b"+OK\r\n")
                    continue
                if words == [b"PING"]:
                    writer.write(b"+PONG\r\n")
                    continue
                key, command = int(words[1]), words[0].decode()
                self.commands[command] = self.commands.get(command, 0) + 1
                if command == "WAIT":
                    writer.write(b":1\r\n")
                    continue
                is_write = command.endswith("SET")
                for number in words[1::1 + is_write]:
                    self.keys[int(number)] = self.keys.get(int(number), 0) + 1
                if is_write:
                    self.values.update(words[2::2])
                    self.sizes |= {int(number): len(value) for number, value in zip(words[1::2], words[2::2])}
                answer = self.verdict(key)
                if isinstance(answer, float):
                    await asyncio.sleep(answer)
                    answer = None
                if answer == b"":
                    break
                writer.write(answer or b"+OK\r\n")
        except (asyncio.IncompleteReadError, ConnectionError, ValueError):
            pass
        writer.close()

    def close(self):
        async def end():
            self.server.close()
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()

        asyncio.run_coroutine_threadsafe(end(), self.loop).result(10)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()


@pytest.fixture
def bench():
    servers = []

    def start(verdict, *flags, code=0, tls=None):
        server = SlowServer(verdict, tls)
        servers.append(server)
        done = run("kvbench", "--port", server.port, "--command", "set", "--records", RECORDS,
                   "--connections", "4", "--json", *flags)
        assert done.returncode == code, done.stdout + done.stderr
        return server, json.loads(done.stdout)

    yield start
    for server in servers:
        server.close()


def test_the_stall_of_a_key_goes_on_until_it_is_served(bench):
    refused = {}

    def verdict(key):
        # Key 7 is refused for its first 300 ms.
        if key == 7 and time.monotonic() - refused.setdefault(key, time.monotonic()) < 0.3:
            return b"-TRYAGAIN later\r\n"
        return None

    server, report = bench(verdict, "--duration", "1s", code=1)
    assert set(report["errors"]) == {"TRYAGAIN"}
    assert report["stallMicros"]["keys"] == RECORDS
    assert report["stallMicros"]["max"] >= 300_000
    assert report["stallMicros"]["p50"] < report["stallMicros"]["max"]
    assert report["requests"] == sum(server.keys.values())


def test_a_key_that_was_refused_is_asked_for_again_at_once(bench):
    """Else its stall would last until chance asks for it, long after it is served again."""
    refused = []

    def verdict(key):
        if not refused:
            refused.append(key)
            return b"-UNKNOWN try again\r\n"
        return None

    _, report = bench(verdict, "--duration", "2s", "--keys", "sequential", "--connections", "1",
                      "--records", "1000000", code=1)
    assert report["errors"] == {"UNKNOWN": 1}
    assert report["stallMicros"]["max"] < 1_000_000


def test_a_silent_server_is_told_from_a_slow_key(bench):
    waits = [0.4]

    def verdict(key):
        return waits.pop() if key == 3 and waits else None

    _, report = bench(verdict, "--duration", "1s")
    assert report["stallMicros"]["max"] >= 400_000
    assert report["silenceMicros"] < report["stallMicros"]["max"]

    _, report = bench(lambda key: 0.3, "--requests", "8", "--connections", "1")
    assert report["silenceMicros"] >= 300_000


def test_a_key_that_is_never_served_stalls_to_the_end(bench):
    _, report = bench(lambda key: b"-ERR no\r\n" if key == 5 else None, "--duration", "1s", code=1)
    assert report["errors"].keys() == {"ERR"}
    assert report["stallMicros"]["max"] > report["latencyMicros"]["max"]


def test_broken_connections_are_counted(bench):
    dropped = []

    def verdict(key):
        if not dropped:
            dropped.append(key)
            return b""
        return None

    _, report = bench(verdict, "--duration", "1s", code=1)
    assert report["errors"] == {"closed": 1}


def test_hot_keys_get_their_share(bench):
    server, report = bench(lambda key: None, "--requests", "8000", "--pipeline", "16",
                           "--hot", "0.2:0.8", "--workload", "mixed", "--reads", "0.25")
    assert report["requests"] == sum(server.keys.values()) == 8_000
    assert server.commands == {"GET": 2_000, "SET": 6_000}
    hot = sum(count for key, count in server.keys.items() if key < 4)
    assert 0.76 < hot / 8_000 < 0.84
    assert set(server.keys) == set(range(RECORDS))

    server, _ = bench(lambda key: None, "--requests", "8000", "--pipeline", "16",
                      "--single-hot-key", "--workload", "get")
    assert server.commands == {"GET": 8_000}
    assert 0.87 < server.keys[RECORDS // 2] / 8_000 < 0.93
    assert len(server.keys) > RECORDS // 2


def test_an_open_loop_counts_what_was_due_during_a_stall(bench):
    """Thirty of a hundred requests are due while the server is silent. A closed loop has one that is slow."""
    def stall_once():
        waits = [0.3]
        return lambda key: waits.pop() if waits else None

    flags = ["--connections", "1", "--requests", "100"]
    _, report = bench(stall_once(), *flags, "--rate", "100")
    assert report["requests"] == 100
    assert report["seconds"] >= 0.98
    assert report["latencyMicros"]["p90"] >= 100_000
    assert report["queueingMicros"]["p90"] >= 100_000
    _, report = bench(stall_once(), *flags)
    assert report["latencyMicros"]["p90"] < 100_000
    assert report["queueingMicros"] is None


def test_an_open_loop_ends_by_time_with_all_that_was_due(bench):
    _, report = bench(lambda key: None, "--rate", "2000", "--duration", "500ms")
    assert report["requests"] == 1_000
    assert report["rate"] == 2_000


def test_a_write_waits_for_replicas(bench):
    server, report = bench(lambda key: None, "--requests", "40", "--pipeline", "3", "--wait", "1")
    assert server.commands == {"SET": 40, "WAIT": 40}
    assert report["requests"] == 40

    _, report = bench(lambda key: None, "--requests", "40", "--wait", "2", code=1)
    assert report["errors"] == {"unreplicated": 40}

    refused = []
    server, report = bench(lambda key: refused.append(key) or b"-READONLY no\r\n" if not refused else None,
                           "--requests", "40", "--wait", "1", code=1)
    assert report["errors"] == {"READONLY": 1}

    server, _ = bench(lambda key: None, "--requests", "40", "--wait", "1", "--workload", "mixed")
    assert server.commands == {"SET": 20, "GET": 20, "WAIT": 20}


@pytest.mark.parametrize(("values", "different"), [(1, 1), (1_000_000, RECORDS)])
def test_values_are_as_many_as_asked(bench, values, different):
    server, _ = bench(lambda key: None, "--workload", "load", "--values", values)
    assert len(server.values) == different


def test_several_keys_and_sizes(bench):
    server, report = bench(lambda key: None, "--workload", "load", "--batch", "4", "--value-bytes", "16,1000")
    assert server.commands == {"MSET": 5}
    assert server.keys == dict.fromkeys(range(RECORDS), 1)
    assert set(server.sizes.values()) == {16, 1000}
    assert report["valueBytes"] == [16, 1000]

    _, report = bench(lambda key: b"*4\r\n$-1\r\n$1\r\nv\r\n$-1\r\n$0\r\n\r\n", "--workload", "get", "--batch", "4",
                      "--requests", "10")
    assert report["absent"] == 20


@pytest.mark.parametrize(("workload", "reads", "writes"), [
    ("a", 500, 500), ("b", 950, 50), ("c", 1_000, 0), ("d", 950, 50), ("f", 1_000, 500)])
def test_ycsb(bench, workload, reads, writes):
    server, report = bench(lambda key: None, "--workload", f"ycsb-{workload}", "--requests", "1000")
    assert server.commands == {name: count for name, count in (("GET", reads), ("SET", writes)) if count}
    assert report["requests"] == 1_000
    added = {key for key in server.sizes if key >= RECORDS}
    assert added == (set(range(RECORDS, RECORDS + 50)) if workload == "d" else set())


def test_a_server_without_the_command_ends_the_run(bench):
    _, report = bench(lambda key: b"-ERR unknown command 'SET'\r\n", "--duration", "60s", code=1)
    assert report["seconds"] < 30


def test_time_counts_from_when_all_connections_are_ready(bench, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "1")
    began = time.monotonic()
    _, report = bench(lambda key: None, "--requests", "8")
    assert report["requests"] == 8
    assert report["seconds"] <= time.monotonic() - began - 1


def test_tls_knows_both_sides(bench, tmp_path, monkeypatch):
    if shutil.which("openssl") is None:
        pytest.skip("no openssl to make certificates with")
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=kv",
                    "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate],
                   check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.load_verify_locations(certificate)
    context.verify_mode = ssl.CERT_REQUIRED
    monkeypatch.setenv("REDISCLI_AUTH", "secret")
    flags = ["--ca", certificate, "--cert", certificate, "--key", key, "--user", "anna"]
    server, report = bench(lambda key: None, "--requests", "8", *flags, tls=context)
    assert report["requests"] == 8
    assert server.user == [b"anna", b"secret"]
    monkeypatch.delenv("REDISCLI_AUTH")
    flags = flags[:-2]
    assert bench(lambda key: None, "--requests", "8", *flags, tls=context)[1]["requests"] == 8
    done = run("kvbench", "--host", "localhost", "--port", server.port, "--requests", "8", *flags)
    assert done.returncode == 1
    assert "hostname mismatch" in done.stderr


def test_a_picture_of_the_run(bench, tmp_path):
    picture = tmp_path / "run.svg"
    bench(lambda key: b"-ERR no\r\n" if key == 5 else None, "--duration", "3s", "--plot", picture, code=1)
    names = [element.text for element in ElementTree.parse(picture).iter() if element.tag.endswith("}text")]
    assert {"requests/s", "errors/s", "p50", "p99", "max"} <= set(names)
    curves = [element for element in ElementTree.parse(picture).iter()
              if element.tag.endswith("}path") and element.get("d").count("L") > 40]
    assert len(curves) == 5


def test_what_only_rangekeeper_has(cluster):
    """Sorted lists over a table, which grows meanwhile; several fields of an HSET; its answer to WAIT."""
    flags = ["--port", cluster.resp_port, "--table", "listed", "--records", 2_000, "--connections", 8, "--wait", 1,
             "--json", "--workload"]
    for more in (["load", "--batch", 20], ["ycsb-e", "--requests", 1_000]):
        done = run("kvbench", *flags, *more)
        assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["absent"] == 0
    assert cluster.redis().hlen("listed") == 2_050
