"""Which certificates, TLS versions and web origins each port of a cluster with an external CA accepts."""

import http.client
import http.server
import select
import socket
import ssl
import subprocess
import threading
from contextlib import closing, contextmanager

import pytest
from conftest import run, wait_for
from fake_security import Authority
from test_own_authority import Site, address

BROWSER = {"User-Agent": "Mozilla/5.0"}


@contextmanager
def running(directory, router_flags=()):
    """One daemon of each kind. Only the router serves its admin pages by TLS."""
    site = Site(directory, subject="/O=x/OU=databases/OU=production")
    site.pages = {name: address() for name in ("c1", "n1", "r1")}
    site.redis = address()
    try:
        site.start_controller("--listen-admin", site.pages["c1"])
        site.start_node("--listen-admin", site.pages["n1"], "--security-hosts", "db.example")
        site.add_user("anna")
        site.start("kvrouter", "router/r1", "--listen-resp", site.redis, "--listen-admin", site.pages["r1"], "--admin-tls", "true",
                   "--controllers", site.address, *router_flags)
        site.anna = site.certify("user/anna")
        wait_for(lambda: all(page(site, site.anna, name).returncode == 0 for name in site.pages), what="all admin pages")
        site.node = site.ask("node", "list")["nodes"][0]["rpc"]
        yield site
    finally:
        site.stop()


@pytest.fixture(scope="module")
def default(tmp_path_factory):
    with running(tmp_path_factory.mktemp("default")) as site:
        yield site


@pytest.fixture(scope="module")
def configured(tmp_path_factory):
    with running(tmp_path_factory.mktemp("configured"), ("--clients-tls-min-version", "1.2")) as site:
        yield site


def page(site, identity, daemon, **options):
    return run("kvctl", "debug", "page", site.pages.get(daemon, daemon), "/debug/log", "--controllers", site.address,
               "--identity", identity, **options)


def connect(site, target, identity, tls12_ciphers=None):
    context = ssl.create_default_context(cafile=site.authorities)
    context.load_cert_chain(identity / "certificate.pem", identity / "key.pem")
    if tls12_ciphers:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(tls12_ciphers)
    host, port = target.split(":")
    return context.wrap_socket(socket.create_connection((host, port), 20), server_hostname=host)


def whoami(site, identity, tls12_ciphers=None):
    with connect(site, site.redis, identity, tls12_ciphers) as client:
        client.sendall(b"ACL WHOAMI\r\n")
        return client.recv(200).decode()


def test_an_external_ca_needs_the_cluster_name(default):
    files = default.certify("router/r5")
    result = run("kvrouter", "--controllers", default.address, "--security-certificate", files / "certificate.pem",
                 "--security-key", files / "key.pem", "--security-authorities", default.authorities, "--check-config")
    assert result.returncode == 78 and "security.cluster is missing" in result.stderr


@pytest.mark.parametrize("identity, subject", [
    ("controller/c1", "/OU=staging"), ("node/n1", "/OU=production-2"), ("router/r1", "/O=production"), ("user/anna", "/OU=databases")])
def test_certificates_of_another_cluster_are_refused_on_every_port(configured, identity, subject):
    foreign = configured.certify(identity, subject=subject)
    for target in (configured.address, configured.node, configured.redis):
        with pytest.raises(ssl.SSLError, match="alert"), connect(configured, target, foreign) as client:
            client.recv(1)
    with pytest.raises(ssl.SSLError, match="alert"):
        whoami(configured, foreign, "ECDHE+AESGCM")
    for daemon in configured.pages:
        assert "not for this cluster" in page(configured, foreign, daemon).stdout


def test_a_daemon_does_not_follow_the_controller_of_another_cluster(default):
    default.start("kvrouter", "router/r3", "--security-cluster", "staging", "--listen-resp", address(), "--controllers", default.address,
                  subject="/OU=staging")
    wait_for(lambda: "not for this cluster" in (default.directory / "r3.log").read_text(), what="the refusal")


def test_a_daemon_does_not_start_with_a_cluster_name_that_it_cannot_meet(default):
    flags = ("--listen-resp", address(), "--controllers", default.address, "--security-cluster", "staging")
    assert default.start("kvrouter", "router/r4", *flags).wait(20) != 0
    assert "lacks OU=staging" in (default.directory / "r4.log").read_text()
    assert "requires security.certificate" in run("kvrouter", *flags, "--check-config").stderr


def test_unrelated_uris_are_ignored(default):
    anna = default.certify("user/anna", hosts=",URI:spiffe://example.org/anna")
    assert "anna" in whoami(default, anna)
    assert default.kvctl(anna, "group", "list").returncode == page(default, anna, "n1").returncode == 0


def test_two_identities_count_as_none(configured):
    both = configured.certify("user/anna", hosts=",URI:rangekeeper://controller/c1", subject="/O=x")
    assert "NOAUTH" in whoami(configured, both)
    assert "exactly one URI" in configured.kvctl(both, "group", "list").stderr


def test_tls_1_2_is_opt_in_and_only_for_redis_clients(default, configured):
    for ciphers in ("ECDHE+AESGCM", "ECDHE+CHACHA20"):
        assert "anna" in whoami(configured, configured.anna, ciphers)
    with connect(configured, configured.redis, configured.anna) as client:
        assert client.version() == "TLSv1.3"
    for site, target, ciphers in [(default, default.redis, "ALL"), (configured, configured.address, "ALL"),
                                  (configured, configured.node, "ALL"), (configured, configured.redis, "ALL:!AESGCM:!CHACHA20")]:
        with pytest.raises(ssl.SSLError, match="alert"):
            connect(site, target, site.anna, ciphers)


def test_tls_1_2_is_not_renegotiated(configured):
    command = ["timeout", "20", "openssl", "s_client", "-tls1_2", "-connect", configured.redis]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, bufsize=0) as client:
        client.stdin.write(b"R\n")
        assert b"no renegotiation" in client.stderr.read()


@pytest.mark.parametrize("usage, reason", [("serverAuth", "purpose"), ("clientAuth\n1.2.3.4=critical,ASN1:NULL", "critical extension")])
def test_admin_pages_validate_certificates_like_a_handshake(default, usage, reason):
    result = page(default, default.certify("user/anna", usage=usage), "n1")
    assert result.returncode != 0 and reason in result.stdout


@contextmanager
def tls_server(certificate, key):
    """A TLS admin port. Yields its address and, for each request, whether it was encrypted and had credentials."""
    context, requests = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    context.load_cert_chain(certificate, key)

    class Handler(http.server.BaseHTTPRequestHandler):
        def setup(self):
            self.is_tls = self.request.recv(1, socket.MSG_PEEK) == b"\x16"
            if self.is_tls:
                self.request = context.wrap_socket(self.request, server_side=True)
            super().setup()

        def do_GET(self):
            requests.append((self.is_tls, "Authorization" in self.headers))
            body = b"{}" if self.is_tls else b"this port speaks TLS"
            self.send_response(200 if self.is_tls else 400)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()


@pytest.mark.parametrize("flaw", [None, "CA", "host"])
def test_kvctl_sends_credentials_to_a_tls_port_only_after_verifying_it(default, tmp_path, flaw):
    authority = Authority(tmp_path) if flaw == "CA" else default.root
    with tls_server(*authority.issue("node/n2", ",DNS:db.example" if flaw == "host" else ",IP:127.0.0.1")) as (target, requests):
        result = page(default, default.anna, target, env={"SSL_CERT_FILE": str(authority.certificate)})
    assert [is_tls for is_tls, has_credentials in requests if has_credentials] == ([] if flaw else [True])
    assert "certificate" in result.stderr if flaw else result.returncode == 0


def test_plain_http_can_be_forbidden(default):
    variable = "RANGEKEEPER_REQUIRE_ADMIN_TLS"
    refused = page(default, default.anna, "n1", env={variable: "1"})
    assert refused.returncode != 0 and variable in refused.stderr
    assert page(default, default.anna, "r1", env={variable: "1"}).returncode == 0
    assert page(default, default.anna, "n1", env={variable: "0"}).returncode == 0


def test_proxy_variables_are_ignored(default):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        env = dict.fromkeys(("http_proxy", "https_proxy", "ALL_PROXY"), f"http://127.0.0.1:{proxy.getsockname()[1]}")
        for daemon in default.pages:
            assert page(default, default.anna, daemon, env=env | {"no_proxy": "", "NO_PROXY": ""}).returncode == 0
        assert not select.select([proxy], [], [], 0)[0]


@pytest.mark.parametrize("admin_tls", ["true", "false"])
def test_released_programs_work_with_certificates_that_name_the_cluster(configured, latest_release, admin_tls):
    for daemon in configured.pages:
        assert page(configured, configured.anna, daemon, binaries=latest_release / "programs").returncode == 0
    pages = address()
    configured.start("kvrouter", f"router/old-{latest_release.name}-{admin_tls}", "--listen-resp", address(), "--listen-admin", pages,
                     "--admin-tls", admin_tls, "--controllers", configured.address, binaries=latest_release / "programs")
    wait_for(lambda: page(configured, configured.admin, pages).returncode == 0, what="a page of the released router")


def status(site, daemon, request, headers):
    if daemon == "r1":
        client = http.client.HTTPSConnection(site.pages[daemon], timeout=20, context=ssl.create_default_context(cafile=site.authorities))
    else:
        client = http.client.HTTPConnection(site.pages[daemon], timeout=20)
    with closing(client):
        client.request(*request.split(), headers=headers)
        return client.getresponse().status


@pytest.mark.parametrize("daemon, line", [
    ("c1", "POST /alerts"), ("c1", "GET /debug/settings"), ("n1", "POST /debug/log?level=info"), ("n1", "GET /console"),
    ("r1", "GET /debug/slow"), ("r1", "GET /metrics")])
def test_foreign_web_pages_are_refused_and_programs_may_use_any_name(default, daemon, line):
    usual = status(default, daemon, line, {})
    assert usual in (200, 307, 401)
    for headers, expected in [
        ({"Origin": "http://other.example"}, 403), ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403 if line.startswith("POST") else usual),
        ({"Host": "other.example", **BROWSER}, 421), ({"Host": "other.example", "Origin": "http://other.example"}, 421),
        ({"Host": "other.example", "User-Agent": "curl/8", "Accept-Language": "en"}, 421),
        ({"Host": "db.example:80", **BROWSER}, usual if daemon == "n1" else 421),
        ({"Host": "other.example", "User-Agent": "Prometheus/2"}, usual), (BROWSER, usual),
    ]:
        assert status(default, daemon, line, headers) == expected, headers


def test_health_checks_and_runbook_links_may_use_any_name(default):
    for path in ("/livez", "/readyz", "/runbooks/"):
        assert status(default, "c1", f"GET {path}", {"Host": "other.example", **BROWSER}) == status(default, "c1", f"GET {path}", {})
