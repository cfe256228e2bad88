"""Unmodified Celery and rq workers lose no job through leader kills, a move and a replacement."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import celery
import pytest
import redis
import rq
from conftest import _running, wait_for

DATABASE = 1


@pytest.fixture
def cluster(tmp_path):
    for cluster in _running(tmp_path / "cluster", "--routers", "2", "--nodes", "4", "--spares", "1"):
        cluster.wait_until_risen()
        yield cluster


def url(cluster, router):
    return f"redis://{cluster.info['routers'][router]['resp']}/{DATABASE}"


class Celery:
    def __init__(self, address):
        self.app = celery.Celery(broker=address, backend=address)

    @staticmethod
    def worker(address, name):
        return ["celery", "-A", "application_jobs", "worker", "--pool", "threads", "-c", "4", "-n", name, "-l", "warning"]

    def submit(self, number):
        return self.app.send_task("double", (number,)).id

    def result(self, job):
        return self.app.backend.get_task_meta(job).get("result")


class RQ:
    def __init__(self, address):
        self.queue = rq.Queue(connection=redis.Redis.from_url(address))

    @staticmethod
    def worker(address, name):
        return ["rq.cli", "worker", "--url", address, "--name", name, "--worker-class", "rq.SimpleWorker", "--quiet"]

    def submit(self, number):
        return self.queue.enqueue("application_jobs.double", number, result_ttl=3_600).id

    def result(self, job):
        return self.queue.fetch_job(job).return_value()


@contextlib.contextmanager
def workers(library, cluster, directory):
    processes = []
    try:
        for router in (0, 1):
            address = url(cluster, router)
            environment = os.environ | {"JOBS_URL": address, "PYTHONPATH": str(Path(__file__).parent)}
            with open(directory / f"worker-{router}.log", "w") as log:
                processes.append(subprocess.Popen(
                    [sys.executable, "-m", *library.worker(address, f"worker-{router}")],
                    env=environment, stdout=log, stderr=log))
        yield processes
    finally:
        for process in processes:
            process.kill()
            process.wait()
        for log in directory.glob("worker-*.log"):
            print(log.read_text()[-3_000:])


def kill_the_leader(cluster):
    leader = wait_for(lambda: cluster.group_of(f"_db{DATABASE}")["leader"], what="a leader")
    cluster.kill(leader)
    wait_for(lambda: cluster.group_of(f"_db{DATABASE}")["leader"] not in (None, leader), what="another leader")
    cluster.start(leader)
    cluster.wait_until_caught_up()


def move(cluster):
    [shard] = cluster.json("shard", "list", f"_db{DATABASE}")["shards"]
    moved = cluster.kvctl("shard", "move", shard["id"], "--to", "new", "--wait")
    assert moved.returncode == 0, moved.stderr


def replace_the_leader(cluster):
    replaced = cluster.kvctl("replace", cluster.group_of(f"_db{DATABASE}")["leader"], "--wait")
    assert replaced.returncode == 0, replaced.stderr


@pytest.mark.fault
@pytest.mark.parametrize("count", [300, 5_000])
@pytest.mark.parametrize("library", [Celery, RQ], ids=["celery", "rq"])
@pytest.mark.extended_cases("celery-5000", "rq-5000")
def test_no_job_is_lost(library, count, cluster, tmp_path):
    producer, client = library(url(cluster, 0)), redis.Redis.from_url(url(cluster, 1))
    disturbances = [kill_the_leader, move, kill_the_leader, replace_the_leader, kill_the_leader]
    share, jobs = count // len(disturbances), []
    with workers(library, cluster, tmp_path) as processes:
        for disturb in disturbances:
            # The workers are paused so that each disturbance finds them with a backlog.
            done = client.hlen("runs")
            for process in processes:
                process.send_signal(signal.SIGSTOP)
            jobs += [producer.submit(number) for number in range(len(jobs), len(jobs) + share)]
            for process in processes:
                process.send_signal(signal.SIGCONT)
            deadline = time.monotonic() + 60
            while client.hlen("runs") == done:
                assert time.monotonic() < deadline, "the workers have run no job"
                time.sleep(0.005)
            disturb(cluster)
        # A lost job ends the progress, whereas a busy machine only slows it.
        while (done := client.hlen("runs")) < count:
            wait_for(lambda done=done: client.hlen("runs") > done, 300, f"the jobs after the first {done}")
            time.sleep(0.2)
        for number, job in enumerate(jobs):
            wait_for(lambda job=job, number=number: producer.result(job) == 2 * number, what=f"result {number}")
        assert [process.poll() for process in processes] == [None, None]
    print("jobs that ran more than once:", sum(runs != b"1" for runs in client.hvals("runs")))
