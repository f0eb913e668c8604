"""The application of the Celery worker."""

import os

from celery import Celery

app = Celery(broker=os.environ.get("QUEUE_URL"), backend=os.environ.get("QUEUE_URL"))


@app.task(name="double")
def double(number: int) -> int:
    return 2 * number
