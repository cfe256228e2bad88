"""A CA file replaces the system's CAs. S3 and etcd share the HTTP client that applies it."""

import shutil
import ssl
from pathlib import Path

import pytest
from conftest import BINARIES, run
from harness.skips import require_privileges
from s3_double import S3Double
from test_etcd import openssl


@pytest.mark.extended
def test_a_ca_file_replaces_the_system_cas(tmp_path):
    require_privileges()
    for name in ("public", "private"):
        openssl("req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", f"/CN={name}",
                "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", tmp_path / f"{name}.key", "-out", tmp_path / f"{name}.pem")
    system = tmp_path / "system"
    system.mkdir()
    shutil.copy(tmp_path / "public.pem", system / "ca-certificates.crt")
    openssl("rehash", system)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "public.pem", tmp_path / "public.key")
    double = S3Double()
    double.server.socket = context.wrap_socket(double.server.socket, server_side=True)
    requests = []
    double.error = requests.append

    def is_trusted(parameter):
        requests.clear()
        # The mount is private to this kvctl.
        result = run("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/ssl/certs && exec "$@"', system,
                     BINARIES / "kvctl", "backup", "list", "--from", double.place().replace("http:", "https:") + parameter,
                     binaries=Path("/usr/bin"), env=double.environment | {"no_proxy": "*"})
        assert requests or "certificate" in result.stderr, result.stderr
        return bool(requests)

    try:
        assert is_trusted("")
        assert is_trusted(f"&ca={tmp_path}/public.pem")
        assert not is_trusted(f"&ca={tmp_path}/private.pem")
    finally:
        double.close()
