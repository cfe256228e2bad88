"""A TCP proxy on loopback that adds latency without limiting the bytes in flight."""

import contextlib
import queue
import socket
import threading
import time

CHUNK_BYTES = 1 << 20


class DelayProxy:
    def __init__(self, target_port: int) -> None:
        #: Seconds, half in each direction. It may change while connections are open.
        self.round_trip = 0.0
        self.forwarded = 0
        self._target_port, self._lock = target_port, threading.Lock()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self._target_port)) as server:
            replies = threading.Thread(target=self._forward, args=(server, client), daemon=True)
            replies.start()
            self._forward(client, server)
            replies.join()

    def _forward(self, source: socket.socket, target: socket.socket) -> None:
        chunks: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()

        def receive() -> None:
            with contextlib.suppress(OSError):
                while chunk := source.recv(CHUNK_BYTES):
                    chunks.put((time.monotonic() + self.round_trip / 2, chunk))
            chunks.put(None)
        threading.Thread(target=receive, daemon=True).start()
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while item := chunks.get():
                due, chunk = item
                if (wait := due - time.monotonic()) > 0:
                    time.sleep(wait)
                target.sendall(chunk)
                with self._lock:
                    self.forwarded += len(chunk)
            target.shutdown(socket.SHUT_WR)


def capacity(round_trip: float) -> float:
    """Bytes per second of one plain stream through a proxy."""
    chunks = 256
    with socket.create_server(("127.0.0.1", 0)) as listener, \
            contextlib.closing(DelayProxy(listener.getsockname()[1])) as proxy:
        proxy.round_trip = round_trip

        def send() -> None:
            chunk = bytes(CHUNK_BYTES)
            with socket.create_connection(("127.0.0.1", proxy.port)) as sender:
                for _ in range(chunks):
                    sender.sendall(chunk)
        start, buffer = time.monotonic(), bytearray(CHUNK_BYTES)
        threading.Thread(target=send, daemon=True).start()
        with listener.accept()[0] as receiver:
            return sum(iter(lambda: receiver.recv_into(buffer), 0)) / (time.monotonic() - start)
