"""Applications are at work while their primary is killed and their slots move.

test_installation.py runs this file like scenarios.py.
"""

import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest
from redis import ConnectionError as RedisConnectionError
from redis import Redis, ResponseError
from scenarios import HERE, default_cluster, running

TIMEOUT_S = 150  # BullMQ takes a minute to find a stalled job
POLL_S = 0.05
KILLS = 3
BATCH = 15
TAGS = ("{a}", "{b}", "{c}")  # one of each shard


def wait_until(condition: Callable[[], object], what: object) -> None:
    end_s = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < end_s, what
        time.sleep(POLL_S)


class Application:
    """Its units of work have numbers. `lost_per_kill` of them may vanish between the server and a worker."""

    database = 1
    runs_during_kills = True
    lost_per_kill = 0

    def __init__(self, url: str, stack: ExitStack, directory: Path) -> None:
        self.url, self.stack, self.directory = url, stack, directory
        self.client = stack.enter_context(Redis.from_url(url))

    def start(self) -> None:
        self.start_worker(self.url)

    def start_worker(self, url: str) -> None:
        pass

    def after_kills(self) -> None:
        pass

    def submit(self, number: int) -> None:
        """Returns once the work is acknowledged."""
        raise NotImplementedError

    def is_done(self, number: int) -> bool:
        """Fails if it finds half of a transaction."""
        raise NotImplementedError

    def is_set_aside(self, _number: int) -> bool:
        """Whether the library keeps an interrupted job, but would not run it again while a test waits."""
        return False


class Pipelines(Application):
    database = 0

    def submit(self, number: int) -> None:
        pipeline = self.client.pipeline()
        for tag in TAGS:
            pipeline.sadd(tag, number)
        pipeline.execute()

    def is_done(self, number: int) -> bool:
        (is_member,) = {self.client.sismember(tag, number) for tag in TAGS}
        return bool(is_member)


class Django(Application):
    database = 0

    def start(self) -> None:
        from django.core.cache.backends.redis import RedisCache

        self._cache = RedisCache(self.url, {})

    def _group(self, name: str) -> list[int]:
        found = list(self._cache.get_many([tag + name for tag in TAGS]).values())
        assert found == found[:1] * len(TAGS)
        return found

    def submit(self, number: int) -> None:
        names = ("latest", f"kept{number}", f"deleted{number}")
        self._cache.set_many({tag + name: number for tag in TAGS for name in names})
        assert number in self._group("latest")
        self._cache.delete_many([f"{tag}deleted{number}" for tag in TAGS])

    def is_done(self, number: int) -> bool:
        kept, deleted = self._group(f"kept{number}"), self._group(f"deleted{number}")
        assert kept or not deleted
        return number in kept and not deleted


class Celery(Application):
    """Its worker takes a job with BRPOP, and only then records it as `unacked` (docs/proxy.md)."""

    lost_per_kill = 1

    def __init__(self, url: str, stack: ExitStack, directory: Path) -> None:
        from celery import Celery

        super().__init__(url, stack, directory)
        self._app = stack.enter_context(Celery(broker=url))

    def start_worker(self, url: str) -> None:
        command = (sys.executable, "-m", "celery", "--app", "jobs", "worker", "--concurrency", "2")
        self.stack.enter_context(running(*command, url=url))

    def submit(self, number: int) -> None:
        self._app.send_task("touch", [str(self.directory / str(number))], task_id=f"job-{number}-")

    def is_done(self, number: int) -> bool:
        return (self.directory / str(number)).exists()

    def is_set_aside(self, number: int) -> bool:
        """For the visibility timeout, an hour."""
        return any(b"job-%d-" % number in message for message in self.client.hvals("unacked"))


class CeleryWithLateWorker(Celery):
    """No job is on its way to a worker, so none may be lost."""

    runs_during_kills = False
    lost_per_kill = 0

    def start(self) -> None:
        pass

    def after_kills(self) -> None:
        self.start_worker(self.url)


class Rq(Application):
    """The pool supervises its worker."""

    def __init__(self, url: str, stack: ExitStack, directory: Path) -> None:
        from rq import Queue

        super().__init__(url, stack, directory)
        self._queue = Queue(connection=self.client)

    def start_worker(self, url: str) -> None:
        command = (sys.executable, "-m", "rq.cli", "worker-pool", "--quiet", "--url", url)
        self.stack.enter_context(running(*command, url=url))

    def submit(self, number: int) -> None:
        self._queue.enqueue("operator.mul", number, 2, job_id=f"n{number}")

    def is_done(self, number: int) -> bool:
        job = self._queue.fetch_job(f"n{number}")
        return job is not None and job.return_value() == 2 * number

    def is_set_aside(self, number: int) -> bool:
        """RQ's maintenance moves a job from the first two to the failed ones."""
        queue = self._queue
        places = queue.intermediate_queue, queue.started_job_registry, queue.failed_job_registry
        return any(f"n{number}" in place.get_job_ids() for place in places)


class BullMq(Application):
    def start_worker(self, url: str) -> None:
        self.stack.enter_context(running("node", "queue.mjs", "work", url, url=url))
        command, pipe = ["node", "queue.mjs", "serve", self.url], subprocess.PIPE
        self._producer = subprocess.Popen(command, cwd=HERE, stdin=pipe, stdout=pipe, text=True)
        self.stack.enter_context(self._producer)
        self.stack.callback(self._producer.kill)

    def _ask(self, request: str, number: int) -> str:
        print(request, number, file=self._producer.stdin, flush=True)
        if (reply := self._producer.stdout.readline().strip()).startswith("error "):
            raise ResponseError(reply.removeprefix("error "))
        return reply

    def submit(self, number: int) -> None:
        assert self._ask("add", number) == f"n{number}"

    def is_done(self, number: int) -> bool:
        return self._ask("result", number) == str(2 * number)

    def is_set_aside(self, number: int) -> bool:
        """The job has run, and the worker could not record its result."""
        return self._ask("failure", number).startswith("UNCONFIRMED")


class Load:
    def __init__(self, application: Application) -> None:
        self._application, self._numbers = application, count(1)

    def during(self, change: Callable[[], object]) -> tuple[list[int], list[int]]:
        """Submits work before, during and after it. Returns what was acknowledged, and what is uncertain."""
        acknowledged, uncertain = [], []

        def submit(how_many: int) -> None:
            for _ in range(how_many):
                try:
                    self._application.submit(number := next(self._numbers))
                    acknowledged.append(number)
                except RedisConnectionError:
                    uncertain.append(number)
                except ResponseError as error:
                    if not str(error).startswith("UNCONFIRMED"):
                        raise
                    uncertain.append(number)

        submit(BATCH)
        with ThreadPoolExecutor(1) as threads:
            changing = threads.submit(change)
            while not changing.done():
                submit(1)
            changing.result()
        submit(BATCH)
        return acknowledged, uncertain

    def wait_for(self, numbers: list[int], *, but: int = 0) -> list[int]:
        """Returns those that are not done, once the last one is, and at most `but` are not set aside."""
        application, left = self._application, numbers.copy()

        def is_over() -> bool:
            left[:] = [number for number in left if not application.is_done(number)]
            return sum(not application.is_set_aside(number) for number in left) <= but

        wait_until(lambda: application.is_done(numbers[-1]), numbers[-1])
        wait_until(is_over, left)
        return left


@pytest.mark.parametrize("kind", [Pipelines, Django, Celery, CeleryWithLateWorker, Rq, BullMq])
def test_acknowledged_work_outlasts_kills_and_a_reshard(kind: type[Application], tmp_path: Path) -> None:
    with default_cluster() as cluster, ExitStack() as stack:
        application = kind(f"{cluster.proxy_url}/{kind.database}", stack, tmp_path)
        application.start()
        load, rounds = Load(application), []

        def catch_up(number: int) -> None:
            """So that a kill interrupts only the work of its own round."""
            if application.runs_during_kills:
                wait_until(lambda: application.is_done(number), number)

        application.submit(0)
        catch_up(0)
        for _ in range(KILLS):
            rounds.append(load.during(cluster.primary_of("1").kill))
            cluster.heal()
            catch_up(rounds[-1][0][-1])
        application.after_kills()
        for acknowledged, uncertain in rounds:
            left = load.wait_for(acknowledged, but=kind.lost_per_kill)
            lost = [number for number in left if not application.is_set_aside(number)]
            has_run = [number for number in uncertain if application.is_done(number)]
            print(f"{len(acknowledged)} acknowledged: {left=} {lost=} {uncertain=} {has_run=}")

        slots, target = range(cluster.slot_of("c"), cluster.slot_of("1") + 1), cluster.primary_of("a")
        acknowledged, uncertain = load.during(lambda: cluster.reshard(slots, to=target))
        assert not uncertain
        wait_until(lambda: all(map(application.is_done, acknowledged)), "the work of the reshard is done")
        for acknowledged, _ in rounds:
            load.wait_for(acknowledged, but=kind.lost_per_kill)
