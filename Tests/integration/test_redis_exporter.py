"""Debian's redis_exporter, with default settings."""

import shutil
import subprocess
import urllib.error
import urllib.request

import pytest
from conftest import free_port, wait_for

EXPORTER = "prometheus-redis-exporter"


@pytest.mark.extended
@pytest.mark.skipif(shutil.which(EXPORTER) is None, reason=f"{EXPORTER} is missing")
def test_the_exporter_reports_keys_and_commands(cluster, tmp_path):
    for database in (0, 1):
        cluster.redis(db=database).mset({f"key:{number}": number for number in range(100 + database)})
    client = cluster.redis()
    client.execute_command("KV.CREATE", "orders")
    client.hset("orders", "a", "b")
    for _ in range(7):
        client.get("key:1")
        client.hget("orders", "a")
    errors = client.info("stats")["total_error_replies"]
    port, log = free_port(), tmp_path / "exporter.log"

    def scrape():
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=10) as response:
                lines = [line.rsplit(" ", 1) for line in response.read().decode().splitlines() if not line.startswith("#")]
        except urllib.error.URLError:
            return None
        series = {name: float(value) for name, value in lines}
        assert series["redis_up"] == 1 and series['redis_exporter_last_scrape_error{err=""}'] == 0
        # The table is a key too.
        return [series[f'redis_db_keys{{db="db{number}"}}'] for number in range(3)] == [101, 101, 0] and series

    arguments = [f"--redis.addr=redis://127.0.0.1:{cluster.resp_port}", f"--web.listen-address=127.0.0.1:{port}"]
    with log.open("w") as output, subprocess.Popen([EXPORTER, *arguments], stderr=output) as exporter:
        try:
            series = wait_for(scrape, what="the key counts")
        finally:
            exporter.kill()
    assert [series[f'redis_commands_total{{cmd="{name}"}}'] for name in ("get", "hget", "mset")] == [7, 7, 2]
    assert series['redis_commands_duration_seconds_total{cmd="mset"}'] > 0
    assert client.info("stats")["total_error_replies"] == errors
    assert "level=error" not in log.read_text()
