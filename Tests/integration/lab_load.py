"""Client load for a cluster in a lab."""

import time

import redis
from conftest import wait_for
from workload import Inserts

#: A client moves on to the next router after so many writes, so that a restarted router gets traffic again.
WRITES_PER_CONNECTION = 200


class ReconnectingClient:
    """Repeats a command on the next router if the connection breaks or is refused. An error reply, a failed login or a
    timeout reaches the caller, as does the failure of every router in turn."""

    def __init__(self, clients, first):
        self._clients, self._turn, self._calls = clients, first, 0
        self.retries, self.slowest = 0, 0.0

    def hset(self, *arguments):
        return self.execute_command("HSET", *arguments)

    def execute_command(self, *arguments):
        self._calls += 1
        if self._calls % WRITES_PER_CONNECTION == 0:
            self._turn += 1
        began = time.monotonic()
        for remaining in range(len(self._clients), -1, -1):
            try:
                return self._clients[self._turn % len(self._clients)].execute_command(*arguments)
            except redis.ConnectionError as error:
                if not remaining or isinstance(error, redis.AuthenticationError):
                    raise
                self._turn += 1
                self.retries += 1
            finally:
                self.slowest = max(self.slowest, time.monotonic() - began)


class Routers:
    def __init__(self, lab, hosts, port):
        self._lab, self._hosts, self._port = lab, hosts, port
        self.clients = []

    def redis(self, timeout=30):
        connections = [self._lab.redis(host, self._port, timeout) for host in self._hosts]
        self.clients.append(client := ReconnectingClient(connections, first=len(self.clients)))
        return client


class Load(Inserts):
    """Inserts unique records over TLS from before the `with` block until after it. Call `check` afterwards."""

    def __init__(self, lab, hosts=("db1", "db2", "db3"), port=6379, table="load", threads=3, pause=0.05):
        lab.authority()
        lab.kvctl("table", "create", table)
        super().__init__(Routers(lab, hosts, port), table, threads, pause)

    def __enter__(self):
        super().__enter__()
        try:
            self._wait_for_progress()
        except BaseException:
            super().__exit__()
            raise
        return self

    def __exit__(self, failure, *_):
        try:
            if not failure:
                self._wait_for_progress()
        finally:
            super().__exit__()

    def _wait_for_progress(self):
        goal = self.succeeded() + 25
        wait_for(lambda: self.succeeded() >= goal or self.errors, 60, "acknowledged writes")

    def check(self, least=50, allow_errors=False):
        """Fails if a client saw an error, or an acknowledged write is missing."""
        print(self)
        assert allow_errors or not self.errors, str(self)
        super().check(least)

    def __str__(self):
        clients = self.cluster.clients
        return (f"{self.succeeded()} writes, {sum(client.retries for client in clients)} retries, "
                f"slowest {max(client.slowest for client in clients):.2f} s, errors {dict(self.errors)}")
