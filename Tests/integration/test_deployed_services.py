"""The files that `kvctl cluster apply` generates for Prometheus, Alertmanager and HAProxy, run by the real programs.
Swift tests keep the golden files equal to what kvctl writes."""

import base64
import contextlib
import datetime
import email
import email.policy
import http.server
import json
import os
import re
import shutil
import socket
import socketserver
import ssl
import struct
import subprocess
import threading
import urllib.request

import pytest
import yaml
from conftest import REPOSITORY, free_port, wait_for
from harness.skips import require_privileges
from lab import _enter_network

pytestmark = pytest.mark.skipif(
    not all(map(shutil.which, ("amtool", "promtool", "haproxy"))), reason="no amtool, promtool or haproxy (see: make deps)")


def generated(golden, name):
    parts = re.split(r"^==> .*/(.*)\n", (REPOSITORY / "Tests/golden" / golden).read_text(), flags=re.MULTILINE)
    return parts[parts.index(name) + 1]


def output(*arguments):
    result = subprocess.run(list(map(str, arguments)), capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@contextlib.contextmanager
def running(*arguments):
    process = subprocess.Popen(list(map(str, arguments)))
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def serving(server):
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    try:
        yield server
    finally:
        server.shutdown()
        server.server_close()


def test_promtool_and_amtool_accept_the_files(tmp_path):
    file = tmp_path / "config.yml"
    for golden in ("deployed-files.txt", "deployed-alerting.txt"):
        file.write_text(generated(golden, "prometheus.yml"))
        output("promtool", "check", "config", "--syntax-only", file)
    file.write_text(generated("deployed-alerting.txt", "alertmanager.yml"))
    output("amtool", "check-config", file)
    for name, severity, receiver in [("KVNoRouter", "critical", "on-call"), ("KVOfALaterRelease", "critical", "on-call"),
                                     ("KVNodeDown", "warning", "working-day"), ("KVWatchdog", "none", "dead-mans-switch")]:
        assert output("amtool", "config", "routes", "test", f"--config.file={file}", f"alertname={name}",
                      f"severity={severity}").split() == [receiver]


class Webhooks(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.received[self.path] = (self.headers["Authorization"], body)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


class Mail(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 test\r\n")
        commands = []
        while line := self.rfile.readline().decode().strip():
            commands.append(line)
            if line == "DATA":
                self.wfile.write(b"354 go on\r\n")
                letter = b"".join(iter(self.rfile.readline, b".\r\n"))
                self.server.received["mail"] = (commands, email.message_from_bytes(letter, policy=email.policy.default))
            replies = {"EHLO": "250-test\r\n250 AUTH PLAIN", "AUTH": "235 ok", "QUIT": "221 bye"}
            self.wfile.write(f"{replies.get(line[:4], '250 ok')}\r\n".encode())


#: Alertmanager begins with TLS only on this port. No other test uses the address.
MAIL_SERVER = ("127.0.4.65", 465)


class MailServer(socketserver.ThreadingTCPServer):
    """Speaks TLS from the first byte, and so offers no STARTTLS."""

    allow_reuse_address = True

    def __init__(self, certificate):
        super().__init__(MAIL_SERVER, Mail)
        key = certificate.with_suffix(".key")
        output("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=mail", "-addext",
               f"subjectAltName=IP:{MAIL_SERVER[0]}", "-keyout", key, "-out", certificate)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        self.socket = context.wrap_socket(self.socket, server_side=True)


def test_every_kind_of_receiver_gets_its_alerts(tmp_path, monkeypatch):
    require_privileges()
    received = {}
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "mail.pem"))
    with serving(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhooks)) as web, \
            serving(MailServer(tmp_path / "mail.pem")) as mail:
        web.received = mail.received = received
        base = f"http://127.0.0.1:{web.server_port}"
        secrets = {"receiver.webhook": "bearer", "receiver.pagerduty": "routing", "warnings.slack": f"{base}/slack",
                   "warnings.email": "password", "token": "scrape"}
        unit = generated("deployed-alerting.txt", "rangekeeper-alertmanager.service")
        for name in re.findall(r"LoadCredential=(.*):", unit):
            (tmp_path / name).write_text(secrets[name])

        # Every destination becomes one of the two local servers, and nothing waits.
        text = generated("deployed-alerting.txt", "alertmanager.yml")
        for pattern, replacement in [
            ("https://", f"{base}/"), ("mail.example", MAIL_SERVER[0]), (r".*tls_config:.*\n", ""),
            (r"group_wait: \w+", "group_wait: 0s"), ("group_interval: 5m", "group_interval: 1s"),
            ("/run/credentials/rangekeeper-alertmanager.service", str(tmp_path)),
        ]:
            text, count = re.subn(pattern, replacement, text)
            assert count, pattern
        config = tmp_path / "alertmanager.yml"
        config.write_text(yaml.safe_dump(yaml.safe_load(text) | {"global": {"pagerduty_url": f"{base}/pagerduty"}}))

        address = f"127.0.0.1:{free_port()}"

        def alert(name, severity):
            return {"labels": {"alertname": name, "severity": severity, "cluster": "shop"},
                    "annotations": {"summary": f"Summary of {name}", "description": "More.", "runbook_url": f"{base}/{name}"}}

        def post(*alerts):
            request = urllib.request.Request(
                f"http://{address}/api/v2/alerts", json.dumps(alerts).encode(), {"Content-Type": "application/json"})
            with contextlib.suppress(OSError), urllib.request.urlopen(request, timeout=10):
                return True

        def await_warning(text):
            def has_arrived():
                return (text in received["/slack"][1]["attachments"][0]["text"]
                        and text in received["mail"][1].get_body().get_content())
            wait_for(has_arrived, what=f"notifications with {text!r}")

        with running("prometheus-alertmanager", f"--config.file={config}", f"--storage.path={tmp_path}/data",
                     f"--web.listen-address={address}", "--cluster.listen-address="):
            # The two warnings share a notification.
            controller = alert("KVControllerDown", "warning")
            wait_for(lambda: post(alert("KVNoRouter", "critical"), alert("KVNodeDown", "warning"), controller,
                                  alert("KVWatchdog", "none")), what="Alertmanager")
            wait_for(lambda: len(received) == 8, what="all notifications")
            await_warning("Summary of KVControllerDown. More.")
            assert post(controller | {"endsAt": datetime.datetime.now(datetime.UTC).isoformat()})
            await_warning("Resolved")

    authorization, body = received["/pager.example/a?b=c%20d"]
    assert (authorization, body["commonLabels"]["alertname"]) == ("Bearer bearer", "KVNoRouter")
    event = received["/pagerduty"][1]
    assert (event["routing_key"], event["payload"]["severity"]) == ("routing", "critical")
    assert "shop: Summary of KVNoRouter" in event["payload"]["summary"]
    assert event["links"][0]["href"] == f"{base}/KVNoRouter"
    message = received["/slack"][1]["attachments"][0]
    title, text = "shop: KVNodeDown firing", "Summary of KVNodeDown. More. Resolved: Summary of KVControllerDown."
    assert (message["title"], message["text"].strip(), message["title_link"]) == (title, text, f"{base}/KVNodeDown")
    commands, letter = received["mail"]
    assert {"AUTH PLAIN " + base64.b64encode(b"\0kv\0password").decode(), "RCPT TO:<b@example.com>",
            "EHLO example.com"} <= set(commands)
    assert (letter["Subject"], letter.get_body().get_content().strip()) == (title, f"{text} Runbook: {base}/KVNodeDown")
    assert received["/deadman.example/shop"][0] is None
    assert {received[f"/10.0.1.{number}:7301/alerts/heartbeat"][0] for number in (1, 2, 3)} == {"Bearer scrape"}


class Names(socketserver.BaseRequestHandler):
    """A name server for the A records in `server.records`. It fails every query while that is None."""

    def handle(self):
        query, connection = self.request
        end, labels = 12, []
        while query[end]:
            labels.append(query[end + 1:end + 1 + query[end]].decode())
            end += query[end] + 1
        records = self.server.records
        address = (records or {}).get(".".join(labels))
        answer = b""
        if address and query[end + 1:end + 3] == b"\0\1":
            answer = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        code = 2 if records is None else 0 if address else 3
        header = query[:2] + struct.pack("!5H", 0x8180 | code, 1, bool(answer), 0, 0)
        connection.sendto(header + query[12:end + 5] + answer, self.client_address)


class Router(socketserver.StreamRequestHandler):
    """Passes the health check, and otherwise replies with the address at which it was reached."""

    def handle(self):
        with contextlib.suppress(OSError):
            for line in self.rfile:
                reply = "+READY" if line.startswith(b"KV.READY") else self.connection.getsockname()[0]
                self.wfile.write(f"{reply}\r\n".encode())


@pytest.fixture
def private_network():
    """Moves this thread, and the processes that it starts, to a network with nothing but loopback."""
    require_privileges()
    with open("/proc/thread-self/ns/net") as own, \
            running("unshare", "--net", "sh", "-c", "ip link set lo up; exec sleep infinity") as holder:
        wait_for(lambda: os.readlink(f"/proc/{holder.pid}/exe").endswith("sleep"), what="the network")
        with open(f"/proc/{holder.pid}/ns/net") as private:
            _enter_network(private)
        try:
            yield
        finally:
            _enter_network(own)


def test_haproxy_follows_names_as_the_c_library_resolves_them(tmp_path, private_network):
    hosts, config, script = tmp_path / "hosts", tmp_path / "haproxy.cfg", tmp_path / "resolver.pl"
    hosts.write_text("127.0.1.1 in-hosts\n")
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\nsearch site.test\n")
    script.write_text(generated("deployed-files.txt", "haproxy-resolver.pl"))
    text = generated("deployed-files.txt", "haproxy.cfg").replace("/run/rangekeeper-haproxy", str(tmp_path))
    text = re.sub(r"bind .*", "bind 127.0.0.1:6380", re.sub(r"(?m)^ +server .*\n", "", text))
    # The routers are threads of this process. If they answer two checks late, HAProxy closes their connections.
    text += "    timeout check 30s\n"
    config.write_text(text + "".join(
        f"    server router-{number} {name}:6379\n" for number, name in enumerate(["in-hosts", "short", "full.other.test"])))
    with_names = ["unshare", "--mount", "sh", "-ec",
                  'for name in hosts resolv.conf; do mount --bind "$0/$name" "/etc/$name"; done; exec "$@"', tmp_path]
    haproxy = [*with_names, "haproxy", "-Ws", "-f", config]

    def connect():
        return socket.create_connection(("127.0.0.1", 6380), timeout=10)

    def ask(connection):
        connection.sendall(b"WHO\r\n")
        return connection.recv(100).decode().strip()

    def reaches(*addresses):
        def check():
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                return {ask(stack.enter_context(connect())) for _ in range(6)} == set(addresses)
        wait_for(check, 30, f"routers at {addresses}")

    routers = socketserver.ThreadingTCPServer(("0.0.0.0", 6379), Router)
    routers.daemon_threads = True
    # Checks would overflow the default backlog of 5 while this process waits for a core.
    routers.socket.listen(128)
    names = socketserver.UDPServer(("127.0.0.1", 53), Names)
    names.records = None
    with serving(routers), serving(names), running(*with_names, "perl", script, tmp_path / "admin.sock"):
        with running(*haproxy):
            reaches("127.0.1.1")
            with connect() as early:
                assert ask(early) == "127.0.1.1"
                names.records = {"short.site.test": "127.0.2.1", "full.other.test": "127.0.3.1"}
                reaches("127.0.1.1", "127.0.2.1", "127.0.3.1")
                names.records = {"short.site.test": "127.0.2.2", "full.other.test": "127.0.3.2"}
                hosts.write_text("127.0.1.2 in-hosts\n")
                reaches("127.0.1.2", "127.0.2.2", "127.0.3.2")
                assert ask(early) == "127.0.1.1"
        names.records = None
        with running(*haproxy):
            reaches("127.0.1.2", "127.0.2.2", "127.0.3.2")
