"""The type of every option that takes a duration."""

import math
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from typing import Literal

import click

from ctl.core.plan.durations import DURATION_FORMS, UNIT_MS, duration_ms, format_duration

_UNIT_NAMES = {"s": "seconds", "ms": "milliseconds"}


@dataclass(eq=False)
class Duration(click.ParamType[float]):
    """A duration option. Its limits, its result and a bare number are in `unit`; `whole` gives an int.

    `needs_unit` refuses bare numbers, for options where nobody would think of seconds.
    `inf` is a bare number, so it passes unless there is a maximum or the result is `whole`.
    """

    name = "duration"

    least: float = 0
    most: float = math.inf
    _: KW_ONLY
    unit: Literal["s", "ms"] = "s"
    whole: bool = False
    needs_unit: bool = False

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:  # noqa: ARG002
        return "DURATION|MS" if self.unit == "ms" else "DURATION"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        text, units = str(value).strip(), _UNIT_NAMES[self.unit]
        if text.startswith("-") and self._amount(text[1:]) > 0:
            self.fail("a duration cannot be negative", param, ctx)
        if math.isnan(amount := self._amount(text)) or (self.whole and math.isinf(amount)):
            bare = "" if self.needs_unit else f", or a number of {units}"
            self.fail(f"{text!r} is not a duration. Write {DURATION_FORMS}{bare}", param, ctx)
        if amount < self.least:
            self.fail(f"{text} is too short: the minimum is {self._format(self.least)}", param, ctx)
        if amount > self.most:
            self.fail(f"{text} is too long: the maximum is {self._format(self.most)}", param, ctx)
        if self.whole and not amount.is_integer():
            self.fail(f"{text} is not a whole number of {units}", param, ctx)
        return int(amount) if self.whole else amount

    def describe_range(self) -> str:
        """The limits as a phrase; empty if there are none."""
        if self.most < math.inf:
            return f"{self._format(self.least)} to {self._format(self.most)}"
        return f"at least {self._format(self.least)}" if self.least else ""

    def _amount(self, text: str) -> float:
        """Parses a duration into `unit`; NaN if the text is not one."""
        if (ms := duration_ms(text)) is not None:
            return float(ms / UNIT_MS[self.unit])
        if not self.needs_unit:
            with suppress(ValueError):
                return float(text)
        return math.nan

    def _format(self, amount: float) -> str:
        return format_duration(round(amount * UNIT_MS[self.unit]))
