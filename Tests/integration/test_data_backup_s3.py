"""The backup of the data in object stores: busy and slow ones, buckets that let nothing go, keys of roles that end."""

import json
import os
import random
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
from conftest import free_port, is_free, wait_for
from s3_double import REGION, S3Double
from test_data_backup import BackedUp

pytestmark = pytest.mark.fault

#: As a user of such a store would set up a bucket and a role: prints its keys. Six requests, which moto lets pass.
SET_UP = """
import boto3, json, sys
def client(name):
    return boto3.client(name, endpoint_url=sys.argv[1], region_name=sys.argv[2],
                        aws_access_key_id="anybody", aws_secret_access_key="anything")
def policy(**more):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **more}]})
s3, iam, sts = client("s3"), client("iam"), client("sts")
s3.create_bucket(Bucket="backups", ObjectLockEnabledForBucket=True)
s3.put_object_lock_configuration(Bucket="backups", ObjectLockConfiguration={
    "ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}})
role = iam.create_role(RoleName="backup", AssumeRolePolicyDocument=policy(
    Principal={"AWS": "*"}, Action="sts:AssumeRole"))["Role"]["Arn"]
iam.put_role_policy(RoleName="backup", PolicyName="backup",
                    PolicyDocument=policy(Action="s3:*", Resource="*"))
keys = [sts.assume_role(RoleArn=role, RoleSessionName=name)["Credentials"] for name in ("first", "second")]
print(json.dumps([[one["AccessKeyId"], one["SecretAccessKey"], one["SessionToken"]] for one in keys]))
"""


@contextmanager
def moto(directory):
    """An object store that checks who asks; gives its address and two sets of keys of a role."""
    port = free_port()
    environment = os.environ | {"PYTHONPATH": str(Path(sys.prefix, "apart")), "INITIAL_NO_AUTH_ACTION_COUNT": "6"}
    with (directory / "moto.log").open("w") as log:
        server = subprocess.Popen([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)],
                                  env=environment, stdout=log, stderr=log)
        try:
            wait_for(lambda: not is_free(port), 120, "moto")
            endpoint = f"http://127.0.0.1:{port}"
            keys = subprocess.check_output([sys.executable, "-c", SET_UP, endpoint, REGION], env=environment)
            yield endpoint, json.loads(keys)
        finally:
            server.kill()
            server.wait()


def write_keys(path, access, secret, token):
    new = path.with_suffix(".new")
    new.write_text(f"[default]\naws_access_key_id = {access}\naws_secret_access_key = {secret}\n"
                   f"aws_session_token = {token}\n")
    new.rename(path)


@contextmanager
def running(directory, place, keys):
    cluster = BackedUp(directory / "cluster", "--nodes", "3", "--spares", "0", data=place)
    cluster.environment = {f"{daemon}_DATA_BACKUP_CREDENTIALS": str(keys) for daemon in ("KVNODE", "KVCONTROLLERD")}
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def restore_some(cluster, seed, count):
    chosen = {f"at-{moment[0]}": moment for moment in seed.sample(cluster.moments, count)}
    for name, (moment, table, _) in chosen.items():
        cluster.restore(moment, table, name)
    cluster.wait_for_tables(*chosen)
    for name, (_, _, records) in chosen.items():
        assert cluster.records(name) == records


@pytest.mark.long
def test_a_bucket_that_is_busy_slow_and_lets_nothing_go(tmp_path):
    double, keys, seed = S3Double(), tmp_path / "keys", random.Random(6)
    double.is_locked, double.token, double.page = True, "first", 1000
    write_keys(keys, double.access, double.secret, "first")
    with running(tmp_path, double.place(), keys) as cluster:
        def changes():
            return {name for name in double.objects if "-c-" in name}

        cluster.redis().execute_command("KV.CREATE", "dropped")
        cluster.load(seed, ["dropped"], 2)
        cluster.work("backup", "now", "--scope", "data")
        assert "S3 credentials" in cluster.kvctl("backup", "kit", "--scope", "data").stdout
        old = changes()
        cluster.work("table", "drop", "dropped", "--yes")
        dropped = time.monotonic()
        cluster.redis().execute_command("KV.CREATE", "t")
        cluster.load(seed, ["t"], 2)
        cluster.moments.clear()
        double.busy = 30
        cluster.load(seed, ["t"], 3)
        write_keys(keys, double.access, double.secret, "second")
        double.token = "second"
        cluster.load(seed, ["t"], 3)
        double.delay = 0.5
        cluster.load(seed, ["t"], 3)
        cluster.work("backup", "now", "--scope", "data")
        restore_some(cluster, seed, 2)
        double.delay = 0
        cluster.work("backup", "verify", "--scope", "data")
        # What nobody needs is kept for as long as it is locked, and not a moment longer.
        cluster.work("config", "set", "data-backup.keep", "60s")
        time.sleep(max(0, dropped + 65 - time.monotonic()))
        cluster.work("backup", "now", "--scope", "data")
        assert "refused to delete" in cluster.json("backup", "status", "--scope", "data")["retentionProblem"]
        assert old <= changes()
        double.is_locked = False
        cluster.work("backup", "now", "--scope", "data")
        assert "refused to delete" not in cluster.json("backup", "status", "--scope", "data")["retentionProblem"]
        assert not old & changes()
        cluster.work("backup", "verify", "--scope", "data")
        cluster.moments = [(int(time.time() * 1000), "t", dict(cluster.model["t"]))]
        restore_some(cluster, seed, 1)
    double.close()


@pytest.mark.extended
def test_a_store_of_another_make(tmp_path):
    keys, seed = tmp_path / "keys", random.Random(7)
    with moto(tmp_path) as (endpoint, (first, second)):
        write_keys(keys, *first)
        place = f"s3://backups/prod?endpoint={endpoint}&region={REGION}"
        with running(tmp_path, place, keys) as cluster:
            cluster.redis().execute_command("KV.CREATE", "t")
            cluster.load(seed, ["t"], 3)
            write_keys(keys, *second)
            cluster.load(seed, ["t"], 3)
            cluster.work("backup", "now", "--scope", "data")
            restore_some(cluster, seed, 2)
            cluster.work("backup", "verify", "--scope", "data")
            assert cluster.json("backup", "status", "--scope", "data")["problem"] == ""
