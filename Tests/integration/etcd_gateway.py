"""An etcd of today in front of an older one: keep-alives of leases want a valid token, as from 3.4.42, 3.5.28 and
3.6.9 on (etcdserver/v3_server.go), and the refusal has the form that errors of streams have in the gateway."""

import http.client
import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

INVALID_TOKEN = 16
#: Reads a key that need not be there: whether the token counts is in the answer.
PROBE = b'{"key":"cmFuZ2VrZWVwZXIvaGVhZA=="}'


class Fault(NamedTuple):
    #: 0: the connection breaks.
    status: int
    body: bytes
    #: The request took effect all the same.
    is_carried_out: bool


class EtcdGateway:
    """Forwards to the etcd at `port` of loopback."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.refused = 0
        #: Keep-alives of leases that were passed on.
        self.kept_alive = 0
        #: Is asked with each request, by its path and token: a `Fault` in place of etcd's answer, or None.
        self.fault: Callable[[str, str], Fault | None] = lambda path, token: None
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler(self))
        self._server.daemon_threads = True
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    @property
    def endpoint(self) -> str:
        return f"http://127.0.0.1:{self._server.server_address[1]}"

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


def _handler(gateway: EtcdGateway) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_: object) -> None:
            pass

        def ask(self, path: str, body: bytes) -> http.client.HTTPResponse:
            connection = http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=60)
            headers = {"Content-Type": "application/json"}
            if token := self.headers.get("Authorization"):
                headers["Authorization"] = token
            connection.request("POST", path, body, headers)
            return connection.getresponse()

        def answer(self, status: int, body: bytes) -> None:
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            try:
                if fault := gateway.fault(self.path, self.headers.get("Authorization", "")):
                    if fault.is_carried_out:
                        self.ask(self.path, body).close()
                    if not fault.status:
                        raise ConnectionResetError
                    return self.answer(fault.status, fault.body)
                if self.path == "/v3/lease/keepalive":
                    seen = json.loads(self.ask("/v3/kv/range", PROBE).read())
                    if seen.get("code") == INVALID_TOKEN:
                        gateway.refused += 1
                        error = {"grpc_code": INVALID_TOKEN, "http_code": 401, "message": seen["message"],
                                 "http_status": "Unauthorized"}
                        return self.answer(401, json.dumps({"error": error}).encode())
                    gateway.kept_alive += 1
                answer = self.ask(self.path, body)
                if self.path != "/v3/watch":
                    return self.answer(answer.status, answer.read())
                self.send_response(answer.status)
                self.send_header("Transfer-Encoding", "chunked")
                self.end_headers()
                while line := answer.readline():
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
                self.wfile.write(b"0\r\n\r\n")
            except (OSError, http.client.HTTPException):
                # As a connection to the one behind it would break.
                self.close_connection = True

    return Handler
