"""A router cannot tell a closed connection from a half-closed one, so both are tested with real sockets."""

import socket
import time

from conftest import wait_for


def send(cluster, *commands):
    connection = socket.create_connection(("127.0.0.1", cluster.resp_port), timeout=60)
    connection.sendall("".join(command + "\r\n" for command in commands).encode())
    return connection


def test_a_half_closed_pipeline_waits_for_its_tables_and_flushes(cluster):
    commands = ["SELECT 11", "SET a 1", "FLUSHDB", "RPUSH q a b", "BLMOVE q r LEFT LEFT 0", "BLPOP none 0", "DBSIZE",
                "SELECT 0", "KV.CREATE piped", "HSET piped f v", "KV.DROP piped", "KV.CREATE piped", "HLEN piped"]
    with send(cluster, *commands) as connection:
        connection.shutdown(socket.SHUT_WR)
        replies = connection.makefile("rb").read().split()
    assert replies == b"+OK +OK +OK :2 $1 a *-1 :2 +OK +OK :1 +OK +OK :0".split()


def test_a_worker_that_has_read_a_large_reply_and_left_takes_no_job(cluster):
    producer = cluster.redis(db=12, timeout=60)
    for _ in range(5):
        producer.rpush("catalog", "x" * 999_000)

    def blocked():
        return producer.info("clients")["blocked_clients"]

    with send(cluster, "SELECT 12", "LRANGE catalog 0 -1") as worker:
        with worker.makefile("rb") as stream:
            for _ in range(2 + 2 * 5):
                stream.readline()
        worker.sendall(b"BLPOP jobs 0\r\n")
        wait_for(lambda: blocked() == 1, what="the worker to block")
    wait_for(lambda: blocked() == 0, what="the end of the blocked command")
    producer.rpush("jobs", "job")
    # A pop would follow the push at once.
    time.sleep(0.2)
    assert producer.llen("jobs") == 1
