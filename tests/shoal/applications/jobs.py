"""The application of the Celery worker."""

import os
from pathlib import Path

from celery import Celery

app = Celery(broker=os.environ.get("QUEUE_URL"), backend=os.environ.get("QUEUE_URL"))
app.conf.broker_channel_error_retry = True  # as docs/proxy.md says


@app.task(name="double")
def double(number: int) -> int:
    return 2 * number


@app.task(name="touch")
def touch(path: str) -> None:
    Path(path).touch()
