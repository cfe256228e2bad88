"""Requests of the admin protocol as they are, for what kvctl would not send."""

import json
import socket
import ssl
import struct
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from fake_cluster import HELLO, blob, frame, sequence

ADMIN_REQUEST = 14
OPERATOR_TOOL = 4


class AdminClient:
    """One connection to a controller at `address` (`host:port`): by TLS with the certificate in `identity`, a
    directory as `kvctl user login` makes it, else as plain text."""

    def __init__(self, address: str, identity: Path | None = None) -> None:
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), timeout=20)
        if identity:
            # Its authority stands behind it.
            certificate = identity / "certificate.pem"
            context = ssl.create_default_context(cafile=certificate)
            # A controller's certificate names the controller, and no host.
            context.check_hostname = False
            context.load_cert_chain(certificate, identity / "key.pem")
            self._socket = context.wrap_socket(self._socket)
        greeting = struct.pack("<BQII", OPERATOR_TOOL, 0, 0, 0) + blob("test") + sequence([])
        self._socket.sendall(frame(HELLO, greeting))
        self._read()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None,
                 trace: TracebackType | None) -> None:
        self._socket.close()

    def call(self, verb: str, **arguments: Any) -> dict[str, Any]:
        """The whole answer: `ok`, and `result` or `code` and `message`. Raises ConnectionError when the
        controller is gone."""
        request = json.dumps({"verb": verb, "arguments": arguments}).encode()
        self._socket.sendall(frame(ADMIN_REQUEST, struct.pack("<I", 1) + request))
        answer: dict[str, Any] = json.loads(self._read()[4:])
        return answer

    def _read(self) -> bytes:
        count = struct.unpack("<I", self._bytes(12)[:4])[0]
        return self._bytes(count)

    def _bytes(self, count: int) -> bytes:
        received = b""
        while len(received) < count:
            piece = self._socket.recv(count - len(received))
            if not piece:
                raise ConnectionError("the controller closed the connection")
            received += piece
        return received
