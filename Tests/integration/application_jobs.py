"""The Celery application and the jobs of test_job_queues.py. Workers import it; `JOBS_URL` names their database."""

import os

import celery
import redis

URL = os.environ.get("JOBS_URL", "redis://")
app = celery.Celery("application_jobs", broker=URL, backend=URL)
app.conf.update(task_acks_late=True, broker_connection_retry_on_startup=True)
client = redis.Redis.from_url(URL)


def double(number):
    client.hincrby("runs", str(number), 1)
    return 2 * number


celery_double = app.task(name="double")(double)
