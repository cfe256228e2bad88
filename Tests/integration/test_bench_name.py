"""kvbench names its connections, and runs without a name where the server refuses one."""

import json
import socketserver
import threading

import pytest
from conftest import run, wait_for


@pytest.mark.parametrize("reply", [b"+OK\r\n", b"-NOPERM no permissions\r\n", b"-ERR unknown command\r\n", b""])
def test_the_reply_to_the_name_does_not_affect_the_run(reply):
    """An empty `reply` closes the connection."""
    names = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            while line := self.rfile.readline():
                words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]
                if words[0] == b"CLIENT":
                    names.append(words[1:])
                    if not reply:
                        return
                self.wfile.write(reply if words[0] == b"CLIENT" else b"+OK\r\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            done = run("kvbench", "--port", server.server_address[1], "--command", "set", "--connections", 2,
                       "--requests", 20, "--json")
        finally:
            server.shutdown()
    assert done.returncode == 0, done.stdout + done.stderr
    report = json.loads(done.stdout)
    assert (report["requests"], report["errors"]) == (20, {})
    assert names == [[b"SETNAME", b"kvbench"]] * 2


def test_a_proxy_that_hangs_up_before_its_reply_to_the_password_gets_no_name_again():
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            while (data := self.request.recv(65536)) and b"SETNAME" not in data:
                self.request.sendall(b"+OK\r\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            done = run("kvbench", "--port", server.server_address[1], "--command", "set", "--connections", 1,
                       "--requests", 5, "--json", env={"REDISCLI_AUTH": "secret"})
        finally:
            server.shutdown()
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["errors"] == {}


def test_load_who_names_kvbench(cluster):
    done = run("kvbench", "--port", cluster.resp_port, "--table", "named", "--workload", "put", "--requests", 200)
    assert done.returncode == 0, done.stdout + done.stderr
    wait_for(lambda: "kvbench" in cluster.kvctl("load", "who", "--limit", "50").stdout)
