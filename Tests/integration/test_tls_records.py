"""TLS 1.3 records that Python's OpenSSL never sends: forbidden ones, and unusual ones that other libraries produce."""

import ctypes
import hmac
import socket
import ssl
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import run
from fake_cluster import HELLO, NAMES, FakeCluster, frame, hello
from fake_security import Authority, Security
from test_router import encode

HANDSHAKE, DATA = b"\x16", b"\x17"


def aes_gcm(key, nonce, header, plain):
    crypto = ctypes.CDLL("libcrypto.so.3")
    crypto.EVP_CIPHER_CTX_new.restype = crypto.EVP_get_cipherbyname.restype = ctypes.c_void_p
    context = ctypes.c_void_p(crypto.EVP_CIPHER_CTX_new())
    cipher = ctypes.c_void_p(crypto.EVP_get_cipherbyname(b"aes-%d-gcm" % (8 * len(key))))
    body, tag, count = ctypes.create_string_buffer(len(plain)), ctypes.create_string_buffer(16), ctypes.byref(ctypes.c_int())
    get_tag = 0x10
    assert crypto.EVP_EncryptInit_ex(context, cipher, None, key, nonce)
    assert crypto.EVP_EncryptUpdate(context, None, count, header, len(header))
    assert crypto.EVP_EncryptUpdate(context, body, count, plain, len(plain))
    assert crypto.EVP_EncryptFinal_ex(context, tag, count)
    assert crypto.EVP_CIPHER_CTX_ctrl(context, get_tag, 16, tag)
    crypto.EVP_CIPHER_CTX_free(context)
    return body.raw + tag.raw


class RecordWriter:
    """Takes over the sending direction of a connection that has sent nothing since its handshake."""

    def __init__(self, connection):
        self.connection, self.sequence = connection, 0
        name, _, bits = connection.cipher()
        label = ("SERVER" if connection.server_side else "CLIENT") + "_TRAFFIC_SECRET_0"
        with open(connection.context.keylog_filename) as log:
            secret = next(bytes.fromhex(line.split()[2]) for line in log if line.startswith(label))

        def expand(label, count):
            return hmac.digest(secret, bytes([0, count, len(label)]) + label + b"\0\1", name[-6:])[:count]

        self.key, self.iv = expand(b"tls13 key", bits // 8), int.from_bytes(expand(b"tls13 iv", 12), "big")

    def send(self, *records):
        """Each record is its content, its type and any padding."""
        encrypted = b""
        for record in records:
            header = DATA + struct.pack(">HH", 0x303, len(record) + 16)
            encrypted += header + aes_gcm(self.key, (self.iv ^ self.sequence).to_bytes(12, "big"), header, bytes(record))
            self.sequence += 1
        socket.socket.sendall(self.connection, encrypted)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def router(authority, tmp_path_factory):
    directory, fake = tmp_path_factory.mktemp("router"), FakeCluster(tables=[NAMES])
    router = Security(fake, directory, authority).start(directory / "router.log")
    yield router
    router.stop()
    fake.close()


@pytest.fixture
def client(authority, router, tmp_path):
    context = ssl.create_default_context(cafile=authority.certificate)
    context.keylog_filename = tmp_path / "secrets"
    with context.wrap_socket(socket.create_connection(("127.0.0.1", router.port), 20), server_hostname="localhost") as client:
        yield client


FORBIDDEN = {
    "no type": [[0]],
    "unknown type": [[1, 2, 99]],
    "empty handshake record": [[22]],
    "short alert": [[1, 21]],
    "invalid key update": [[24, 0, 0, 1, 2, 22]],
    "bytes after a key update": [[24, 0, 0, 1, 0, 24, 22]],
    "long key update": [[24, 0, 0, 2, 22]],
    "ticket from a client": [[4, 0, 0, 0, 22]],
    "data inside a handshake message": [[24, 0, 22], [7, 23]],
}


@pytest.mark.parametrize("case", FORBIDDEN)
def test_a_forbidden_record_ends_the_connection_with_an_alert(client, case):
    writer = RecordWriter(client)
    writer.send(b"PING\r\n" + DATA)
    assert client.recv(100) == b"+PONG\r\n"
    writer.send(*FORBIDDEN[case], b"PING\r\n" + DATA)
    with pytest.raises(ssl.SSLError, match="alert"):
        client.recv(100)


@pytest.mark.parametrize("count, padding, is_accepted", [(16_384, 239, True), (16_385, 0, False), (16_384, 240, False)])
def test_a_full_record_may_be_padded(client, count, padding, is_accepted):
    """Java and Mbed TLS pad full records."""
    text = b"x" * (count - 24)
    command = encode("ECHO", text)
    assert len(command) == count
    RecordWriter(client).send(command + DATA + bytes(padding))
    if is_accepted:
        reply = b"$%d\r\n%s\r\n" % (len(text), text)
        assert client.makefile("rb").read(len(reply)) == reply
    else:
        with pytest.raises(ssl.SSLError, match="record overflow"):
            client.recv(100)


def test_kvctl_reads_past_padding_empty_records_and_tickets(authority, tmp_path):
    certificate, key = authority.issue("controller/c1")
    (tmp_path / "key.pem").write_text(key.read_text())
    (tmp_path / "certificate.pem").write_text(certificate.read_text() + authority.certificate.read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.keylog_filename, context.num_tickets = tmp_path / "secrets", 0
    ticket = b"\4\0\0\x0f" + struct.pack(">IIBH2sH", 60, 0, 0, 2, b"id", 0)
    # kvctl prints the name, because it differs from the one in the certificate.
    greeting = frame(HELLO, hello(3, 0, "arrived-intact"))
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(20)
        result = pool.submit(run, "kvctl", "group", "list", "--controllers", f"127.0.0.1:{listener.getsockname()[1]}", "--identity", tmp_path)
        with context.wrap_socket(listener.accept()[0], server_side=True) as server:
            server.recv(1_000)
            RecordWriter(server).send(
                greeting[:2] + DATA + bytes(2), DATA, ticket[:2] + HANDSHAKE, ticket[2:] + ticket + HANDSHAKE, greeting[2:] + DATA)
            assert "arrived-intact" in result.result().stderr
