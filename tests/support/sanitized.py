"""Runs compiled code under gcc's sanitizers, which report what C allows and nobody means.

    sanitized = Sanitized(tmp_path, "address", ["node.base.crash"])
    process = sanitized.start_node(["--port", "10000"], output=log.fileno(), directory=tmp_path)
    ...
    assert sanitized.reports() == ""

setup.py builds the instrumented modules into build/sanitized, and rebuilds only what has changed.

As a script, this is `make sanitize`: it instruments all modules and runs `RUNS`, `NODE_RUN` and `THREAD_RUN`.
Arguments are paths of tests, which replace those lists. SANITIZERS=thread (or address) selects the runs.
"""

import fcntl
import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal

import pytest

from programs import program
from shoal.testing.forks import NODE_PYTHON

ROOT = Path(__file__).parents[2]
BUILT = ROOT / "build" / "sanitized"
PYTHON = os.environ.get("SHOAL_PLAIN_PYTHON", sys.executable)  # without sanitizers, even if this one has them

LIBRARIES = {"thread": ["libtsan.so"], "address": ["libasan.so", "libubsan.so"]}
OPTIONS = {
    # gcc 12 takes the bytes before thread-local variables that lie 16 bytes into a page for their size,
    # and dies of it. It need not know that size, since they come from malloc.
    "TSAN_OPTIONS": "report_signal_unsafe=0 exitcode=0 intercept_tls_get_addr=0",
    # Python frees little at its end, and a node means to try more memory than there is. After an abort, the
    # node's own crash report names the command. Python allocates so often that deep stacks would be slow.
    "ASAN_OPTIONS": "detect_leaks=0 allocator_may_return_null=1 abort_on_error=1 malloc_context_size=8",
    "UBSAN_OPTIONS": "halt_on_error=1 abort_on_error=1 print_stacktrace=1",
}
REFUSED_ALLOCATION = "WARNING: AddressSanitizer failed to allocate"

Allocator = Literal["malloc", "pages"]
"""With `malloc` each record and each Python object has guard bytes around it, and freed memory is not reused
soon. With `pages` the engine's own allocator runs, records are aligned as they are in production, and Python
code is several times faster.
"""

RUNS: dict[Allocator, list[str]] = {
    "malloc": [
        "tests/node/search/index/test_index.py",
        "tests/node/persistence/aof/test_key_commands.py",
        "tests/node/formats/rdb/test_long_collections.py",
        "tests/node/formats/batches",
        "tests/ctl/core/execute/keys/test_rdb.py",
        "tests/node/engine/keyspace/test_snapshot_hooks.py::test_an_abandoned_shadow_leaves_the_live_value_intact",
    ],
    "pages": [
        "tests/node/engine",
        "tests/node/dispatch",
        "tests/node/net",
        "tests/node/replication/test_sender.py",
        "tests/node/persistence/test_background.py",
    ],
}
"""These call compiled code in pytest's own process. In the other runs only the nodes are instrumented, so
that the clients keep their speed.
"""
NODE_RUN = [
    "tests/random/test_copies.py::test_copies_are_equal_when",
    "tests/random/test_proxy.py",
    "tests/random/test_replies.py",
    "tests/integration/proxy/test_messages.py",
    "tests/integration/proxy/test_requests.py",
    "tests/integration/proxy/test_transactions.py",
    "tests/integration/cluster/test_bus_messages.py",
    "tests/integration/engine/test_compression.py::test_every_command_sees_the_plain_string",
    "tests/integration/engine/test_compression.py::test_a_promoted_replica_compresses_what_a_load_would",
    "tests/integration/search/test_search.py",
    "tests/integration/persistence/test_synced_writes.py::test_syncs_beside_workers_and_rewrites",
    "tests/integration/search/test_search_model.py",
]
THROUGH_CLIENTS = ("tests/compat", "tests/integration", "tests/random", "tests/whole")
"""For arguments in these folders only the nodes are instrumented; for any other, pytest's process too."""
UNFIT = [
    "--ignore=tests/random/test_no_harm.py",  # it tests ctl
    "--ignore=tests/integration/proxy/test_short_of_memory.py",  # ASan cannot run in a limited address space
    "--deselect=tests/integration/proxy/test_replies_to_writes.py::test_slow_workers",
    "--deselect=tests/integration/proxy/test_replies_to_writes.py::test_forwarded_writes_pause",
]
"""These are left out when their folders are given as arguments."""
LOCK_ASSERTIONS = "tests/node/workers/test_assertions.py"
THREAD_RUN = [
    "tests/random/test_workers.py",
    "tests/random/test_snapshots.py::test_workers_that_write_at_the_same_time",
    "tests/integration/workers/test_worker_threads.py",
    "tests/integration/workers/test_workers_without_stops.py",
    "tests/integration/persistence/test_synced_writes.py::test_syncs_beside_workers_and_rewrites",
    "tests/integration/persistence/test_writes_during_snapshots.py",
    "tests/integration/engine/test_hash_templates.py::test_workers_create_use_and_release_the_same_templates",
    "tests/integration/engine/test_compression.py::test_workers_share_the_dictionaries",
    "tests/integration/proxy/test_requests.py",
    "tests/integration/proxy/test_messages.py",
    "tests/integration/proxy/test_links.py",
    "tests/integration/proxy/test_publishing.py",
    "tests/integration/proxy/test_atomic_commit.py::test_a_cache_decides_without_the_clients_node[3]",
    "tests/integration/proxy/test_transactions.py::test_no_client_sees_half_with_worker_threads",
    "tests/integration/proxy/test_reserving.py::test_transfers_between_hot_keys_keep_their_total_and_all_finish[3]",
]


class Sanitized:
    """A Python, `python`, that imports instrumented modules: those named, or all. So do the Pythons that it
    starts. It and its reports are in `directory`.

    `thread` finds memory that two threads use at once. `address` finds accesses out of bounds or after a
    free, and undefined behaviour.
    """

    def __init__(
        self,
        directory: Path,
        sanitizer: Literal["thread", "address"],
        modules: Sequence[str] = (),
        allocator: Allocator = "malloc",
    ) -> None:
        self._folder = directory / f"{sanitizer}-{allocator}"
        self.python = self._folder / "python"
        libraries = ":".join(map(library, LIBRARIES[sanitizer]))
        _build(sanitizer, modules)
        (self._folder / "modules").mkdir(parents=True)
        for name in modules or _all_modules():
            file = name.replace(".", "/") + sysconfig.get_config_var("EXT_SUFFIX")
            (self._folder / "modules" / f"{name}.so").symlink_to(BUILT / sanitizer / file)
        (self._folder / "sitecustomize.py").symlink_to(ROOT / "tests/support/instrumented/sitecustomize.py")
        variables = {**OPTIONS, "SHOAL_PLAIN_PYTHON": PYTHON}
        if allocator == "malloc":
            variables["PYTHONMALLOC"] = "malloc"  # node/engine/core/memory.pyx follows it too
        command = [program("setarch"), "--addr-no-randomize"]  # the sanitizers need fixed addresses
        command += ["env", "-u", "PYTHONMALLOC", f"LD_PRELOAD={libraries}"]
        command += [f"{name}={value}" for name, value in variables.items()]
        self.python.write_text(
            "#!/bin/sh\n"
            f'export PYTHONPATH={shlex.quote(str(self._folder))}"${{PYTHONPATH:+:$PYTHONPATH}}"\n'
            f'exec {shlex.join([*command, PYTHON])} "$@"\n'
        )
        self.python.chmod(0o755)

    def start_node(
        self, arguments: Sequence[str], *, output: int, directory: Path
    ) -> subprocess.Popen[bytes]:
        command = [self.python, "-m", "node", *arguments]
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        return subprocess.Popen(command, stdout=output, stderr=output, cwd=directory, env=environment)

    def reports(self) -> str:
        """What the sanitizers have found so far, in all processes."""
        lines = (line for file in self._folder.glob("report-*") for line in file.read_text().splitlines())
        return "\n".join(line for line in lines if REFUSED_ALLOCATION not in line)


def library(name: str) -> str:
    """The path of a library of gcc; the test that asks is skipped where it is not installed."""
    path = subprocess.check_output([program("gcc"), f"-print-file-name={name}"], text=True).strip()
    if not os.path.isabs(path):
        pytest.skip(f"gcc's {name} is not there")
    return path


def _all_modules() -> list[str]:
    return [".".join(path.relative_to(ROOT).with_suffix("").parts) for path in ROOT.glob("node/**/*.pyx")]


def _build(sanitizer: str, modules: Sequence[str]) -> None:
    command = [PYTHON, "setup.py", "--quiet", "build_ext", "--sanitize", sanitizer]
    command += ["--only", ",".join(modules)] if modules else []
    BUILT.mkdir(parents=True, exist_ok=True)
    with (BUILT / "lock").open("w") as lock:  # tests run side by side
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run(command, cwd=ROOT, env={**os.environ, "CC": program("gcc")}, check=True)


def _passes(sanitized: Sanitized, python: Path | str, tests: list[str], **variables: str) -> bool:
    command = [python, "-m", "pytest", "-m", "not slow", "--numprocesses", "auto", *UNFIT]
    command += ["--max-worker-restart", "0"]  # a new worker would repeat the test, and its report
    failed = subprocess.run([*command, *tests], cwd=ROOT, env=os.environ | variables, check=False).returncode
    if reports := sanitized.reports():
        print(reports, flush=True)
    return not failed and not reports


def _self_test(*arguments: str) -> bool:
    """Runs tests that make a mistake on purpose, and expect its report."""
    return subprocess.run([PYTHON, "-m", "pytest", *arguments], cwd=ROOT, check=False).returncode == 0


def _address_runs(directory: Path, arguments: list[str]) -> Iterator[bool]:
    _build("address", ())
    runs, node_run = RUNS, NODE_RUN
    if arguments:
        node_run = [path for path in arguments if path.startswith(THROUGH_CLIENTS)]
        in_process = [path for path in arguments if path not in node_run]
        runs = dict.fromkeys(RUNS, in_process) if in_process else {}
    else:
        yield _self_test("tests/node/engine/core/test_bounds.py")
        yield _self_test(LOCK_ASSERTIONS, "-k", "address")
    if node_run:
        sanitized = Sanitized(directory / "nodes", "address")
        print("With the nodes under ASan and UBSan, and records from malloc:", flush=True)
        yield _passes(sanitized, PYTHON, node_run, **{NODE_PYTHON: str(sanitized.python)})
    for allocator, tests in runs.items():
        sanitized = Sanitized(directory, "address", allocator=allocator)
        print(f"Under ASan and UBSan, with records from {allocator}:", flush=True)
        yield _passes(sanitized, sanitized.python, tests)


def _thread_runs(directory: Path, arguments: list[str]) -> Iterator[bool]:
    sanitized = Sanitized(directory, "thread", allocator="pages")
    if not arguments:
        yield _self_test(LOCK_ASSERTIONS, "-k", "thread")
    print("With the nodes under ThreadSanitizer:", flush=True)
    yield _passes(sanitized, PYTHON, arguments or THREAD_RUN, **{NODE_PYTHON: str(sanitized.python)})


def main(arguments: list[str]) -> int:
    """Fails if a test fails, or if a sanitizer reports anything, even in a process that no test misses."""
    runs = {"address": _address_runs, "thread": _thread_runs}
    names = os.environ.get("SANITIZERS", "").split() or runs
    with tempfile.TemporaryDirectory() as directory:
        passed = [each for name in names for each in runs[name](Path(directory), arguments)]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
