"""Backups in a real S3 server: SeaweedFS on loopback, which `make test-all` installs."""

import json
import os
import random
import shutil
import subprocess

import pytest
from conftest import REPOSITORY, free_port, run, wait_for
from harness.skips import ExpectedSkip
from test_chaos import wait_until_backed_up
from test_data_backup import BackedUp
from test_data_backup_s3 import restore_some

pytestmark = [pytest.mark.fault, pytest.mark.extended]

SECRET = "secret/+key"


def request(port, method, path):
    """A signed request by curl; `path` may contain a range such as [1-9]."""
    return subprocess.run(
        ["curl", "--silent", "--fail", "--fail-early", "--noproxy", "*", "--max-time", "30", "--request", method,
         "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"writer:{SECRET}", "--data", "",
         "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", f"http://127.0.0.1:{port}/{path}"],
        capture_output=True, check=False).returncode == 0


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    weed = shutil.which("weed", path=f"{REPOSITORY}/.build/seaweedfs/bin:{os.environ['PATH']}")
    if not weed:
        raise ExpectedSkip("needs SeaweedFS: put weed on the PATH, or install micromamba and run make test-all")
    directory = tmp_path_factory.mktemp("seaweedfs")
    (directory / "s3.json").write_text(json.dumps({"identities": [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET}], "actions": actions}
        for name, actions in (("writer", ["Admin"]), ("reader", ["Read", "List"]))]}))
    ports = {f"{role}.port{kind}": free_port() for role in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
    flags = ports | {
        "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "dir": directory, "master.telemetry": "false", "master.peers": "none",
        "master.volumeSizeLimitMB": 64, "volume.max": 32, "volume.minFreeSpace": 0, "filer.localSocket": "filer.sock",
        "s3": "true", "s3.config": "s3.json", "s3.domainName": "s3.localhost", "s3.port.iceberg": 0, "s3.localSocket": "s3.sock"}
    with (directory / "weed.log").open("w") as log:
        server = subprocess.Popen([weed, f"-logdir={directory}", "server", *(f"-{name}={value}" for name, value in flags.items())],
                                  cwd=directory, env={"HOME": str(directory)}, stdout=log, stderr=log)
    try:
        wait_for(lambda: request(ports["s3.port"], "PUT", "backups"), 120, f"a bucket; see {log.name}")
        yield ports["s3.port"]
    finally:
        server.kill()
        server.wait()


def place(port, prefix, addressing):
    # libcurl resolves *.localhost to loopback without DNS.
    return f"s3://backups/{prefix}?endpoint=http://s3.localhost:{port}&addressing={addressing}"


def read(*words, secret=SECRET):
    return run("kvctl", *words, "-o", "json",
               env={"AWS_ACCESS_KEY_ID": "reader", "AWS_SECRET_ACCESS_KEY": secret, "no_proxy": "*"})


def test_a_listing_of_several_pages(port):
    assert request(port, "PUT", "backups/many/x%2B[1000-2100]")
    for addressing in ("path", "virtual"):
        result = read("backup", "list", "--from", place(port, "many", addressing))
        assert json.loads(result.stdout or "{}").get("strangers") == [f"x+{n}" for n in range(1000, 2101)], result.stderr
    result = read("backup", "list", "--from", place(port, "many", "path"), secret="wrong")
    assert result.returncode == 7 and "SignatureDoesNotMatch" in result.stderr, result


def test_backup_and_restore_with_rotating_credentials(port, tmp_path):
    issuer, runs, config = tmp_path / "issuer", tmp_path / "runs", tmp_path / "config"
    keys = json.dumps({"Version": 1, "AccessKeyId": "writer", "SecretAccessKey": SECRET, "Expiration": "%FT%TZ"})
    issuer.write_text(f"echo $PPID >> {runs}\ndate --utc --date='12 seconds' '+{keys}'\n")
    config.write_text(f"[default]\ncredential_process = sh {issuer}\n")
    cluster = BackedUp(tmp_path / "cluster", "--nodes", "3", "--spares", "0", data=place(port, "a+b é", "virtual"))
    cluster.environment = {"no_proxy": "*", "AWS_ACCESS_KEY_ID": "", "AWS_SHARED_CREDENTIALS_FILE": str(config)}
    seed = random.Random(8)

    def has_renewed():
        cluster.load(seed, ["t"], 1)
        callers = runs.read_text().split() if runs.exists() else []
        return len(callers) > len(set(callers))
    try:
        cluster.up()
        cluster.work("table", "create", "t")
        # Large enough for range requests.
        cluster.model["t"] = {b"large": seed.randbytes(500_000)}
        with cluster.redis(timeout=30) as client:
            client.hset("t", mapping=cluster.model["t"])
        wait_for(has_renewed, 60, "renewed credentials")
        # The fourth catalog deletes the first.
        for _ in range(4):
            cluster.work("backup", "now", "--scope", "data")
        restore_some(cluster, seed, 1)
        # The restored table is in the catalog before its first copy is, and `verify` would report that.
        wait_until_backed_up(cluster)
        assert cluster.json("backup", "status", "--scope", "data")["problem"] == ""
        assert SECRET not in cluster.log_tails(10_000)
    finally:
        cluster.kvctl("playground", "down")
    result = read("backup", "verify", "--scope", "data", "--from", place(port, "a+b é", "path"))
    assert result.returncode == 0, result
