"""One destination, one key and one set of commands for the data and metadata backups."""

import json
import shutil
import time

import pytest
from conftest import Cluster, run, wait_for
from fake_controller import FakeController, Refusal
from s3_double import S3Double


def expect(code, result):
    assert result.returncode == code, result
    return result.stdout


def key_file(directory):
    """Two keys, as a Windows editor saves them."""
    path = directory / "backup.key"
    keys = [expect(0, run("kvctl", "backup", "key")).strip() for _ in range(2)]
    path.write_bytes(("\ufeff" + "\r\n".join(keys) + "\r\n").encode())
    return path


def verify(code, *flags, **options):
    return json.loads(expect(code, run("kvctl", "backup", "verify", *flags, "-o", "json", **options)))


def test_one_setting_backs_up_and_encrypts_everything(tmp_path):
    place, key = tmp_path / "backup", key_file(tmp_path)
    cluster = Cluster(tmp_path / "cluster", "--nodes", "1", "--spares", "0", "--replicas", "1",
                      "--backup-destination", place, "--backup-key", key)
    try:
        cluster.up()
        cluster.wait_until_risen()
        cluster.redis().set("greeting", "hello")
        done = json.loads(expect(0, cluster.kvctl("backup", "now", "-o", "json", timeout=90)))
        assert (done["step"], done["data"]["step"]) == ("done", "done")
        written = time.time() * 1000
        wait_for(lambda: cluster.json("backup", "status")["data"]["recoveryPoint"] >= written, what="a recovery point")
        status = cluster.json("backup", "status")
        assert status["isEncrypted"] and status["data"]["isEncrypted"] and status["sharedDestination"] == str(place)
        assert cluster.json("doctor")["hasDataBackup"] is True
        assert "encryption key" in expect(0, cluster.kvctl("backup", "kit"))
        assert verify(0, "--dir", cluster.directory)["data"]["isRestorable"]
    finally:
        cluster.down("--wipe", "--yes")

    assert {path.read_bytes()[:8] for path in (place / "metadata").glob("*.rkb")} == {b"RKBBKP02"}
    found = verify(0, "--from", place, "--key", key)
    assert found["spans"] and [table["name"] for table in found["data"]["tables"]] == ["_keys"]
    found = verify(7, "--from", place)
    assert found["error"] and found["data"]["error"], "a missing key is not damage"
    assert "data" not in verify(0, "--from", place / "metadata", "--key", key)
    assert verify(0, "--from", place / "metadata", "--data-from", place / "data", "--key", key)["data"]["isRestorable"]
    for lost in ("data", "metadata"):
        half = shutil.copytree(place, tmp_path / f"without-{lost}", ignore=shutil.ignore_patterns(lost))
        found = verify(5, "--from", half, "--key", key)
        assert ("error" in found, "error" in found["data"]) == (lost == "metadata", lost == "data"), found


@pytest.mark.parametrize(("program", "first", "second"), [
    ("kvcontrollerd", "backup.to", "backup.destination"), ("kvcontrollerd", "data-backup.key", "backup.destination"),
    ("kvnode", "data-backup.to", "backup.destination"), ("kvnode", "data-backup.credentials", "backup.destination"),
    ("kvnode", "data-backup.key", "backup.key"), ("kvnode", "backup.credentials", "data-backup.to")])
def test_conflicting_settings_are_named(program, first, second, tmp_path):
    flags = [f"--{name.replace('.', '-')}={tmp_path}" for name in ("data", first, second)]
    result = run(program, "--name=a", "--controllers=127.0.0.1:7300", *flags, "--check-config")
    assert result.returncode == 78 and f"{first} cannot be used with {second}" in result.stderr, result


@pytest.mark.parametrize(("data", "code"), [
    ({}, 0), ({"lagMillis": 10_000}, 5), ({"lagMillis": 30_000, "intervalMillis": 30_000}, 0),
    ({"lagMillis": 39_000, "intervalMillis": 30_000}, 5), ({"recoveryPoint": 0}, 5),
    ({"gap": {"tables": ["t"]}}, 5), ({"lastVerify": {"succeeded": False}}, 5)])
def test_the_status_fails_with_the_data_backup(data, code):
    answers = {"data-backup.status": {"recoveryPoint": 1_000} | data}
    with FakeController(backup_status={"sharedDestination": "/b"}, **answers) as fake:
        expect(code, run("kvctl", "backup", "status", *fake.flags))
    with FakeController(backup_status={}, **answers) as fake:
        expect(0, run("kvctl", "backup", "status", *fake.flags))


def test_separate_destinations_keep_their_scope():
    def refuse(_):
        raise Refusal("not configured")

    with FakeController(backup_status={}, backup_now={"operation": {"id": 1}},
                        **{"data-backup.now": refuse, "data-backup.status": refuse}) as fake:
        assert "records are not included" in expect(0, run("kvctl", "backup", "now", "--no-wait", *fake.flags))
        assert "data-backup.now" not in fake.verbs()
        expect(7, run("kvctl", "backup", "now", "--no-wait", "--scope", "all", *fake.flags))
        assert "records are not backed up" in expect(0, run("kvctl", "backup", "status", *fake.flags))
        expect(5, run("kvctl", "backup", "status", "--scope", "all", *fake.flags))
        expect(2, run("kvctl", "backup", "status", "--scope", "most", *fake.flags))


@pytest.mark.extended
def test_a_longer_interval_saves_uploads_to_a_bucket(tmp_path):
    double = S3Double()
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0", "--backup-destination", double.place(),
                      environment=double.environment)

    def uploads():
        return sum("-c-" in name for name in list(double.objects))

    try:
        cluster.up()
        cluster.wait_until_risen()
        expect(0, cluster.kvctl("config", "set", "data-backup.interval", "30s"))
        expect(0, cluster.kvctl("table", "create", "t"))
        expect(0, cluster.kvctl("backup", "now", timeout=90))
        client, before = cluster.redis(), uploads()

        def write():
            client.hincrby("t", "count", 1)
            time.sleep(0.2)
            return cluster.json("backup", "status", "--scope", "data")["lagMillis"] > 11_000

        wait_for(write, 60, "changes that wait for the interval")
        assert uploads() - before <= 6
        status = json.loads(expect(0, cluster.kvctl("backup", "status", "-o", "json")))
        assert status["data"]["recoveryPoint"] < time.time() * 1000 - 11_000
        assert "RK062" not in [finding["code"] for finding in cluster.json("doctor")["findings"]]
        # A restore gives up after 10 s, before the next regular upload.
        expect(0, cluster.kvctl("table", "restore", "t", "--at", "1ms", "--as", "copy", "--wait", timeout=90))
        assert client.hget("copy", "count") == client.hget("t", "count")
        expect(0, cluster.kvctl("backup", "now", timeout=90))
        assert verify(0, "--from", double.place(), env=double.environment)["data"]["isRestorable"]
    finally:
        cluster.down("--wipe", "--yes")
        double.close()
