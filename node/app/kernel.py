"""What the node asks of the kernel for its process: no huge pages, and a score for the out-of-memory killer.

Source: redis.conf on disable-thp and oom-score-adj; prctl(2); proc(5), oom_score_adj.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from node.app.services import Services
from node.base.platform import IS_LINUX, disable_huge_pages
from node.config.config import Config
from node.config.directive import ConfigError
from node.config.table import DISABLE_THP, OOM_SCORE_ADJ, OOM_SCORE_ADJ_VALUES
from node.observe.log import Log

_SCORE_FILE = Path("/proc/self/oom_score_adj")
_SCORE_MAX = 1000


def configure_kernel(services: Services) -> None:
    """Applies the directives now, and the score again whenever they or the node's role change."""
    config, log = services.config, services.log
    if config[DISABLE_THP]:
        _disable_huge_pages(log)
    score = OomScore(config, log, services.is_replica)
    score.follow_role()
    config.on_change_of((OOM_SCORE_ADJ, OOM_SCORE_ADJ_VALUES), score.follow_directives)
    services.replication.on_role_change.append(score.follow_role)
    services.forks.in_child.append(score.become_child)


def _disable_huge_pages(log: Log) -> None:
    """Memory is returned in small pages, which the kernel would fill up to huge ones again."""
    try:
        disable_huge_pages()
    except OSError as error:
        log.warning(f"Unable to disable transparent huge pages: {error.strerror}")


class OomScore:
    """Keeps oom_score_adj at the value for a primary, a replica or the script debugger's child.

    Relative values are added to the score that the process had before; `oom-score-adj no` restores it.
    """

    def __init__(self, config: Config, log: Log, is_replica: Callable[[], bool]) -> None:
        self._config = config
        self._log = log
        self._is_replica = is_replica
        self._original: int | None = None  # None while the score is not ours

    def follow_directives(self) -> None:
        """Raises ConfigError if the kernel refuses, as it does a lower score without privileges."""
        primary, replica, _ = self._config[OOM_SCORE_ADJ_VALUES]
        self._apply(replica if self._is_replica() else primary)

    def follow_role(self) -> None:
        with suppress(ConfigError):  # already logged
            self.follow_directives()

    def become_child(self) -> None:
        with suppress(ConfigError):  # already logged
            self._apply(self._config[OOM_SCORE_ADJ_VALUES][2])

    def _apply(self, value: int) -> None:
        mode = self._config[OOM_SCORE_ADJ]
        if mode == "no" and self._original is None:
            return
        if not IS_LINUX:
            self._log.warning("oom-score-adj has no effect: it needs Linux")
            raise ConfigError("oom-score-adj needs Linux")
        try:
            original = int(_SCORE_FILE.read_text()) if self._original is None else self._original
            score = {"no": original, "yes": original + value, "absolute": value}[mode]
            _SCORE_FILE.write_text(str(min(max(score, -_SCORE_MAX), _SCORE_MAX)))
        except OSError as error:
            self._log.warning(f"Unable to write oom_score_adj: {error.strerror}")
            raise ConfigError("Failed to set current oom_score_adj. Check server logs.") from error
        self._original = None if mode == "no" else original
