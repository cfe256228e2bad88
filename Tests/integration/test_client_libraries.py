"""What people write first with client libraries: objects, counters, locks, caches. See docs/develop/clients.md; test_plain_keys.py
has more of them."""

import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import textwrap
import threading
from pathlib import Path

import pottery
import pytest
import redis
import walrus
from conftest import REPOSITORY, wait_for
from django.conf import settings
from django_redis.cache import RedisCache
from redis.backoff import ExponentialBackoff, NoBackoff
from redis.retry import Retry

names = itertools.count()

#: Each prints what it got, behind a port and a prefix. How to run it, and how to find out whether that is possible.
PROGRAMS = {
    "php": (["php", "-r"], 'exit(extension_loaded("redis") ? 0 : 1);', """
        [, $port, $name] = $argv;
        $r = new Redis(); $r->connect('127.0.0.1', (int) $port);
        $r->hMSet("$name:1", ['name' => 'Ann', 'age' => 30]); $r->hIncrBy("$name:1", 'age', 1);
        $r->set("$name:lock", 'me', ['nx', 'px' => 5000]);
        [$n, $t] = $r->multi()->incr("$name:n")->expire("$name:n", 60)->exec();
        echo json_encode([$r->hGetAll("$name:1"), $n, $t, $r->del("$name:lock")]);
        """),
    "ruby": (["ruby", "-e"], "require 'redis'", """
        require 'json'; require 'redis'
        port, name = ARGV; r = Redis.new(port: port.to_i)
        r.mapped_hmset("#{name}:1", {name: 'Ann', age: 30}); r.hincrby("#{name}:1", 'age', 1)
        r.set("#{name}:lock", 'me', nx: true, px: 5000)
        n, t = r.multi { |m| m.incr("#{name}:n"); m.expire("#{name}:n", 60) }
        print JSON.generate([r.hgetall("#{name}:1"), n, t, r.del("#{name}:lock")])
        """),
    "node": (["node", "-e"], "require('redis')", """
        const [port, name] = process.argv.slice(-2);
        const r = require('redis').createClient({ socket: { port: +port } });
        (async () => {
          await r.connect();
          await r.hSet(`${name}:1`, { name: 'Ann', age: 30 }); await r.hIncrBy(`${name}:1`, 'age', 1);
          await r.set(`${name}:lock`, 'me', { NX: true, PX: 5000 });
          const [n, t] = await r.multi().incr(`${name}:n`).expire(`${name}:n`, 60).exec();
          const freed = await r.del(`${name}:lock`);
          process.stdout.write(JSON.stringify([await r.hGetAll(`${name}:1`), n, t, freed]));
          await r.quit();
        })();
        """),
    "go": (["bash", "-c"], "command -v go && test -d $GOPATH/src/github.com/gomodule/redigo", """
        directory=$(mktemp -d); trap 'rm -r "$directory"' EXIT
        cat > "$directory/main.go" <<'END'
        package main
        import ("crypto/tls"; "crypto/x509"; "encoding/json"; "os"; "github.com/gomodule/redigo/redis")
        func main() {
          authorities := x509.NewCertPool(); authorities.AppendCertsFromPEM([]byte(os.Getenv("AUTHORITY")))
          r, err := redis.Dial("tcp", "127.0.0.1:"+os.Args[1], redis.DialUseTLS(os.Getenv("AUTHORITY") != ""),
            redis.DialTLSConfig(&tls.Config{RootCAs: authorities})); if err != nil { panic(err) }
          name := os.Args[2]
          r.Do("HSET", redis.Args{name+":1"}.AddFlat(map[string]string{"name": "Ann", "age": "30"})...)
          r.Do("HINCRBY", name+":1", "age", 1); r.Do("SET", name+":lock", "me", "NX", "PX", 5000)
          r.Send("MULTI"); r.Send("INCR", name+":n"); r.Send("EXPIRE", name+":n", 60)
          done, err := redis.Ints(r.Do("EXEC")); if err != nil { panic(err) }
          fields, _ := redis.StringMap(r.Do("HGETALL", name+":1")); freed, _ := redis.Int(r.Do("DEL", name+":lock"))
          json.NewEncoder(os.Stdout).Encode([]any{fields, done[0], done[1] == 1, freed})
        }
END
        go run "$directory/main.go" "$0" "$1"
        """),
    # With hiredis, which redis-py then reads replies by.
    "redis-om": ([sys.executable, "-c"], "import hiredis, redis_om", """
        import json, sys, redis, redis_om
        port, name = sys.argv[1:]; r = redis.Redis(port=port, decode_responses=True)
        assert "hiredis" in redis.connection.DefaultParser.__name__.lower(), redis.connection.DefaultParser
        class Person(redis_om.HashModel, index=True):
            name: str
            age: int
            class Meta:
                database = r; global_key_prefix = name
        ann = Person(name="Ann", age=30); ann.save(); ann.expire(60)
        found = Person.get(ann.pk); found.update(age=31)
        r.set(f"{name}:lock", "me", nx=True, px=5000)
        with r.pipeline() as pipe: n, t = pipe.incr(f"{name}:n").expire(f"{name}:n", 60).execute()
        fields = r.hgetall(ann.key()); assert fields.pop("pk") == ann.pk
        print(json.dumps([fields, n, t, r.delete(f"{name}:lock")]))
        """),
}
#: Where the programs find their libraries. Those of Python are apart, since redis-py works otherwise beside hiredis.
LIBRARIES = {"NODE_PATH": "/usr/share/nodejs", "GOPATH": "/usr/share/gocode", "GO111MODULE": "off",
             "PYTHONPATH": str(Path(sys.prefix, "apart"))}


@pytest.fixture(scope="module")
def port(cluster):
    cluster.wait_until_risen()
    return cluster.resp_port


@pytest.fixture
def prefix():
    return f"library{next(names)}"


@pytest.fixture
def client(port):
    with redis.Redis(port=port) as connection:
        yield connection


def django_cache(port, prefix):
    if not settings.configured:
        settings.configure()
    return RedisCache(f"redis://127.0.0.1:{port}/0", {"KEY_PREFIX": prefix})


def test_objects_and_counters(client, port, prefix):
    ages = pottery.RedisDict({"ann": 30}, redis=client, key=f"{prefix}:dict")
    ages["bob"] = [1, 2]
    del ages["ann"]
    assert dict(ages) == {"bob": [1, 2]} and "ann" not in ages
    letters = pottery.RedisCounter("abca", redis=client, key=f"{prefix}:counter")
    assert letters["a"] == 2 and letters.most_common(1) == [("a", 2)]
    database = walrus.Database(port=port)
    fields = database.Hash(f"{prefix}:hash")
    fields.update(a=1, b="x")
    assert fields["a"] == b"1" and len(fields) == 2
    assert database.counter(f"{prefix}:n").incr() == 1


class Lock(redis.lock.Lock):
    """Needs no script."""

    def do_release(self, expected_token):
        def release(pipe):
            is_held = pipe.get(self.name) in (expected_token, expected_token.decode())
            pipe.multi()
            if is_held:
                pipe.delete(self.name)

        if self.redis.transaction(release, self.name) != [1]:
            raise redis.exceptions.LockNotOwnedError("the lock is another's by now")


lock_classes = pytest.mark.parametrize("lock_class", [Lock, redis.lock.Lock], ids=["watch", "script"])


@lock_classes
@pytest.mark.parametrize("is_text", [False, True])
def test_a_lock_has_one_holder(is_text, lock_class, port, prefix):
    """What is read and written under it loses nothing, whatever form answers have."""
    client = redis.Redis(port=port, decode_responses=is_text)

    def count():
        for _ in range(10):
            with client.lock(f"{prefix}:lock", timeout=5, sleep=0.01, blocking_timeout=10, lock_class=lock_class):
                client.set(prefix, int(client.get(prefix) or 0) + 1)

    workers = [threading.Thread(target=count) for _ in range(4)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert int(client.get(prefix)) == 40


@lock_classes
def test_a_lock_is_given_back_by_its_holder_only(lock_class, client, prefix):
    held = client.lock(prefix, timeout=5, lock_class=lock_class)
    assert held.acquire() and not client.lock(prefix).acquire(blocking=False)
    client.set(prefix, "another's")
    with pytest.raises(redis.exceptions.LockNotOwnedError):
        held.release()
    assert client.get(prefix) == b"another's"


def test_a_record_that_others_change_too(client, port, prefix):
    """As docs/develop/clients.md has it."""
    snippets = re.findall(r"```python\n(.*?)```", (REPOSITORY / "docs/develop/clients.md").read_text(), re.DOTALL)
    [snippet] = [text for text in snippets if "KV.PUT" in text]
    client.execute_command("KV.CREATE", prefix, "IFMISSING")
    program = f"import redis; client = redis.Redis(port={port})\n" + snippet.replace("stocks", prefix) * 10
    workers = [subprocess.Popen([sys.executable, "-c", program]) for _ in range(4)]
    assert [worker.wait(60) for worker in workers] == [0] * 4
    assert client.hget(prefix, "A") == b"40"


def test_cache_of_django_redis(port, prefix):
    cache = django_cache(port, prefix)
    cache.set("a", {"x": 1}, timeout=60)
    assert cache.get("a") == {"x": 1} and 50 < cache.ttl("a") <= 60 and cache.touch("a", 10)
    cache.set_many({"b1": 1, "b2": 2})
    assert cache.incr("b1") == 2 and cache.get_or_set("c", 5) == 5
    assert sorted(cache.keys("b*")) == ["b1", "b2"]
    # What `clear` would do, but for this cache alone.
    assert cache.delete_pattern("*") == 4 and cache.get("a") is None


@pytest.mark.parametrize(("language", "by_tls"), [*((language, False) for language in PROGRAMS), ("go", True)])
@pytest.mark.extended_cases("redis-om-False")
def test_other_languages(language, by_tls, cluster, port, prefix):
    (program, option), probe, source = PROGRAMS[language]
    environment = LIBRARIES | os.environ
    if by_tls:
        environment["AUTHORITY"] = cluster.kvctl("certs", "ca").stdout
        assert environment["AUTHORITY"]
    if not shutil.which(program) or subprocess.run(
            [program, option, probe], check=False, capture_output=True, env=environment).returncode:
        pytest.skip(f"{program} or its library for Redis is not installed")
    result = subprocess.run([program, option, textwrap.dedent(source), str(port), prefix], check=False,
                            capture_output=True, text=True, timeout=90, env=environment)
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout) == [{"age": "31", "name": "Ann"}, 1, True, 1]


def test_a_dead_leader_costs_programs_a_moment_and_no_count(fresh_cluster):
    """Sessions and counters go on without an error; of a client that repeats nothing, each count is one answer."""
    port = fresh_cluster.resp_port
    fresh_cluster.wait_until_risen()
    counter = redis.Redis(port=port, retry=Retry(NoBackoff(), 0))
    sessions = django_cache(port, "sessions")
    sessions.set("ann", 0, timeout=60)
    answered, stop = [0], threading.Event()

    def work():
        while not stop.is_set():
            answered[0] = counter.incr("visits")
            sessions.set("ann", sessions.get("ann") + 1, timeout=60)

    worker = threading.Thread(target=work)
    worker.start()
    try:
        wait_for(lambda: answered[0] > 20, what="work")
        leader = next(group["leader"] for group in fresh_cluster.groups())
        fresh_cluster.kill(leader)
        before = answered[0]
        wait_for(lambda: answered[0] > before + 50, 10, "work without that node")
    finally:
        stop.set()
        worker.join()
    assert int(counter.get("visits")) == answered[0] == sessions.get("ann")


def test_a_dead_router_costs_programs_a_moment(fresh_cluster):
    """It is started again, as systemd does; a client that repeats what it may connects anew by itself."""
    retry = Retry(ExponentialBackoff(cap=0.5, base=0.05), 40)
    sessions = redis.Redis(port=fresh_cluster.resp_port, retry=retry)
    fresh_cluster.wait_until_risen()
    written, stop = [0], threading.Event()

    def work():
        while not stop.is_set():
            sessions.set("ann", written[0] + 1, ex=60)
            written[0] += 1

    worker = threading.Thread(target=work)
    worker.start()
    try:
        wait_for(lambda: written[0] > 20, what="work")
        fresh_cluster.kill("router-1")
        fresh_cluster.start("router-1")
        before = written[0]
        wait_for(lambda: written[0] > before + 50, 20, "work behind the new router")
    finally:
        stop.set()
        worker.join()
    assert int(sessions.get("ann")) == written[0]
