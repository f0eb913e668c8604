"""Descriptors for clients, the service manager's socket."""

import resource
import socket

import pytest

from node.app import process
from node.app.process import CannotStartError, ServiceManager, fit_open_files
from node.base.errors import CommandError
from node.config.config import Config
from node.config.table import CLUSTER_ENABLED, MAXCLIENTS, SUPERVISED
from node.observe.log import Log


class Limits:
    """The limits on open files, which only root may raise above the hard one."""

    def __init__(self, soft: int, hard: int) -> None:
        self.now = (soft, hard)

    def get(self, _which: int) -> tuple[int, int]:
        return self.now

    def set(self, _which: int, limits: tuple[int, int]) -> None:
        if limits[1] > self.now[1]:
            raise ValueError("not allowed to raise maximum limit")
        self.now = limits


@pytest.fixture
def limits(monkeypatch):
    """Sets the limits of this test."""

    def use(soft: int, hard: int) -> Limits:
        limits = Limits(soft, hard)
        monkeypatch.setattr(resource, "getrlimit", limits.get)
        monkeypatch.setattr(resource, "setrlimit", limits.set)
        return limits

    return use


@pytest.fixture
def log(tmp_path):
    return Log(path=str(tmp_path / "log"))


def test_a_limit_that_is_high_enough_is_left_alone(limits, log):
    now = limits(20_000, 20_000)
    config = Config()
    fit_open_files(config, log)
    assert now.now == (20_000, 20_000)
    assert config[MAXCLIENTS] == 10_000


def test_the_soft_limit_is_raised(limits, log, tmp_path):
    now = limits(1024, 20_000)
    config = Config()
    fit_open_files(config, log)
    assert now.now == (10_160, 20_000)
    assert config[MAXCLIENTS] == 10_000
    assert "files to 10160 (it was originally set to 1024)." in (tmp_path / "log").read_text()


def test_maxclients_is_lowered_to_what_the_hard_limit_allows(limits, log, tmp_path):
    now = limits(1024, 4096)
    config = Config()
    fit_open_files(config, log)
    assert now.now == (4096, 4096)
    assert config[MAXCLIENTS] == 3936
    logged = (tmp_path / "log").read_text()
    assert "You requested maxclients of 10000 requiring at least 10160 max file descriptors." in logged
    assert "Current maximum open files is 4096. maxclients has been reduced to 3936" in logged


@pytest.mark.parametrize(("hard", "soft"), [(20_000, 14_160), (11_000, 11_000)])
def test_a_cluster_node_asks_for_its_bus_links_too(limits, log, hard, soft):
    now = limits(1024, hard)
    config = Config()
    config.store(CLUSTER_ENABLED, True)
    fit_open_files(config, log)
    assert now.now == (soft, hard)
    assert config[MAXCLIENTS] == 10_000


def test_maxclients_is_lowered_to_what_can_be_polled(limits, log, monkeypatch):
    monkeypatch.setattr(process, "DESCRIPTORS_MAX", 5000)
    now = limits(256, 20_000)
    config = Config()
    fit_open_files(config, log)
    assert now.now == (5000, 20_000)
    assert config[MAXCLIENTS] == 4840


def test_too_few_for_any_client(limits, log):
    limits(process.RESERVED_DESCRIPTORS, process.RESERVED_DESCRIPTORS)
    with pytest.raises(CannotStartError, match="'ulimit -n' of 32 is not enough for the server to start"):
        fit_open_files(Config(), log)


def test_config_set_is_held_to_the_limit(limits, log):
    limits(1024, 4096)
    config = Config()
    fit_open_files(config, log)
    config.set_many([(b"maxclients", b"3900")], is_loading=False)
    with pytest.raises(
        CommandError, match="not able to handle the specified number of clients, try with 3936"
    ):
        config.set_many([(b"maxclients", b"5000")], is_loading=False)
    assert config[MAXCLIENTS] == 3900


class TestServiceManager:
    @pytest.fixture
    def heard(self, tmp_path, monkeypatch):
        """The socket of a systemd."""
        path = str(tmp_path / "notify")
        monkeypatch.setenv("NOTIFY_SOCKET", path)
        monkeypatch.delenv("UPSTART_JOB", raising=False)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
            listener.bind(path)
            listener.setblocking(False)
            yield listener

    @pytest.mark.parametrize("arg", ["systemd", "auto"])
    def test_systemd_is_notified(self, heard, log, arg):
        config = Config()
        config.store(SUPERVISED, arg)
        manager = ServiceManager(config, log)
        manager.say_ready()
        assert b"READY=1" in heard.recv(1000)
        manager.say_stopping()
        assert b"STOPPING=1" in heard.recv(1000)

    def test_nobody_is_notified_by_default(self, heard, log):
        ServiceManager(Config(), log).say_ready()
        with pytest.raises(BlockingIOError):
            heard.recv(1000)

    def test_a_missing_socket_is_logged(self, log, monkeypatch, tmp_path):
        monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
        config = Config()
        config.store(SUPERVISED, "systemd")
        ServiceManager(config, log).say_ready()
        assert "NOTIFY_SOCKET not found" in (tmp_path / "log").read_text()
