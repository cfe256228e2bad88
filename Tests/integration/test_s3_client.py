"""The S3 client against a loopback mock that misbehaves as real servers and gateways do."""

import json
import ssl
import subprocess
from contextlib import closing

import pytest
from conftest import REPOSITORY, run
from s3_double import S3Double
from test_data_backup import BackedUp
from test_etcd import openssl

NAMES = ["a+1", "b+2", "c+3", "d 4", "é&5"]


@pytest.fixture
def double():
    with closing(S3Double()) as double:
        double.objects = {f"prod/{name}": b"" for name in NAMES}
        yield double


def list_backup(double, *flags, place=None, **environment):
    return run("kvctl", "backup", "list", "--from", place or double.place(), "-o", "json", *flags,
               env=double.environment | {"no_proxy": "*"} | environment)


def assert_complete(result):
    assert json.loads(result.stdout or "{}").get("strangers") == NAMES, result


def test_packages_that_reach_s3_depend_on_the_public_cas():
    stanzas = (REPOSITORY / "debian/control").read_text().split("\nPackage: ")[1:]
    depends = {stanza.split()[0]: stanza.split("Depends: ")[1].splitlines()[0] for stanza in stanzas}
    assert all("ca-certificates" in depends[name] for name in ("kvnode", "kvcontrollerd", "kvctl"))


def test_a_credential_process_signs_all_pages_of_a_listing(double, tmp_path):
    double.token = "session/+="
    (tmp_path / "issued keys").write_text(json.dumps({
        "Version": 1, "AccessKeyId": double.access, "SecretAccessKey": double.secret,
        "SessionToken": double.token, "Expiration": "2200-01-01T00:00:00Z"}))
    (tmp_path / "config").write_text(f'[profile backup]\ncredential_process = cat "{tmp_path}/issued keys"\n')
    assert_complete(list_backup(double, "--credentials", tmp_path / "config", AWS_PROFILE="backup"))


@pytest.mark.extended
def test_continuation_tokens_may_contain_a_plus(double):
    """Fails if libcurl 8.14 to 8.18 signs the requests."""
    assert_complete(list_backup(double))


@pytest.mark.extended
def test_a_missing_profile_is_refused(double, tmp_path):
    keys = tmp_path / "keys"
    keys.write_text(f"[production]\naws_access_key_id = {double.access}\naws_secret_access_key = {double.secret}\n")
    result = list_backup(double, "--credentials", keys, AWS_PROFILE="staging")
    assert result.returncode != 0 and "[staging]" in result.stderr, result


@pytest.mark.extended
def test_a_truncated_listing_is_retried(double):
    handler, seen = double.server.RequestHandlerClass, []
    whole = handler.listing

    def listing(self, query):
        seen.append(query)
        text = whole(self, query)
        return text[:len(text) // 3] if seen.count(query) % 2 else text
    handler.listing = listing
    assert_complete(list_backup(double))


@pytest.mark.extended
def test_a_request_without_a_response_is_sent_again(double):
    requests = []

    def hold_the_first(action):
        requests.append(action)
        if len(requests) == 1:
            double.let_go.wait()
    double.error = hold_the_first
    assert_complete(list_backup(double))


@pytest.mark.extended
def test_a_stalled_dns_lookup_does_not_outlast_the_timeout(double, tmp_path):
    library = tmp_path / "resolver.so"
    subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-o", library, "-"], check=True,
                   input=b"#include <unistd.h>\nint getaddrinfo() { for (;;) pause(); }")
    result = run("kvctl", "backup", "list", "--from", "s3://b?endpoint=http://stalled.invalid", timeout=40,
                 env=double.environment | {"no_proxy": "*", "LD_PRELOAD": str(library)})
    assert result.returncode == 5 and "Timeout" in result.stderr, result


@pytest.mark.extended
def test_certificate_errors_name_their_cause(double, tmp_path):
    for name in ("server", "other"):
        openssl("req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", f"/CN={name}",
                "-keyout", tmp_path / f"{name}.key", "-out", tmp_path / f"{name}.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    double.server.socket = context.wrap_socket(double.server.socket, server_side=True)
    for ca, cause in (("other", "self-signed"), ("server", "subject name")):
        result = list_backup(double, place=double.place().replace("http:", "https:") + f"&ca={tmp_path}/{ca}.pem")
        assert result.returncode != 0 and cause in result.stderr, result


@pytest.fixture
def cluster(double, tmp_path):
    double.objects, double.page = {}, 1000
    cluster = BackedUp(tmp_path / "cluster", "--nodes", "3", "--spares", "0", data=double.place())
    cluster.environment = double.environment
    try:
        cluster.up()
        cluster.work("table", "create", "t")
        cluster.work("backup", "now", "--scope", "data")
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.extended
def test_an_upload_that_fails_with_status_200_is_sent_again(double, cluster):
    handler, failed = double.server.RequestHandlerClass, set()

    def put(self):
        key = self.path.removeprefix(f"/{double.bucket}/")
        if failed or "-c-" not in key:
            return self.serve()
        failed.add(key)
        self.rfile.read(int(self.headers["Content-Length"]))
        return self.answer(200, b"<Error><Code>InternalError</Code></Error>")
    handler.do_PUT = put
    with cluster.redis(timeout=30) as client:
        client.hset("t", "k", "v")
    cluster.work("backup", "now", "--scope", "data")
    assert failed and failed <= set(double.objects)


@pytest.mark.extended
def test_archived_objects_are_reported_until_they_are_restored(double, cluster):
    handler = double.server.RequestHandlerClass
    whole = handler.listing
    name = min(key for key in list(double.objects) if "-c-" in key).removeprefix("prod/")
    end = f"{name}</Key>".encode()
    handler.do_GET = lambda self: (
        self.answer(403, b"<Error><Code>InvalidObjectState</Code></Error>")
        if self.path.endswith(f"/{name}") else self.serve())
    handler.listing = lambda self, query: whole(self, query).replace(end, end + b"<StorageClass>GLACIER</StorageClass>")
    cluster.kvctl("backup", "now", "--scope", "data", timeout=120)
    assert name in cluster.json("backup", "status", "--scope", "data")["problem"]
    assert name in cluster.kvctl("doctor").stdout
    result = cluster.kvctl("backup", "verify", "--scope", "data")
    assert result.returncode != 0 and name in result.stdout + result.stderr, result
    handler.do_GET = handler.serve
    cluster.work("backup", "now", "--scope", "data")
    assert cluster.json("backup", "status", "--scope", "data")["problem"] == ""
    cluster.work("backup", "verify", "--scope", "data")
