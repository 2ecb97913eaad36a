"""Shows progress on standard error: as a bar in a terminal or a notebook, and as an occasional line in a log."""

import sys
from typing import Any

import tqdm
import tqdm.auto

_FIRST_LINE = 3  # The first line appears after this many seconds.
_LONGEST_PAUSE = 300  # At most this many seconds pass between two lines.


class _Lines(tqdm.tqdm):  # type: ignore[type-arg]
    """Prints whole lines at doubling intervals, so that a run of days leaves a short log."""

    monitor_interval = 0

    def display(self, msg: str | None = None, pos: int | None = None) -> None:
        print(self, file=sys.stderr, flush=True)
        self.mininterval = min(2 * self.mininterval, _LONGEST_PAUSE)

    def close(self) -> None:
        if not self.disable and self.mininterval > _FIRST_LINE and self.n != self.last_print_n:
            self.display()
        self.delay = float("inf")  # This keeps tqdm from moving the cursor.
        super().close()


def can_redraw() -> bool:
    """Reports whether standard error is a terminal or a notebook, and not a log."""
    return sys.stderr is not None and (type(sys.stderr).__module__.startswith("ipykernel") or sys.stderr.isatty())


def progress_bar(wanted: bool, **options: Any) -> "tqdm.tqdm[Any]":
    """Returns a bar that stays invisible if its work ends quickly."""
    if not wanted or sys.stderr is None or can_redraw():
        return tqdm.auto.tqdm(disable=not wanted or sys.stderr is None, delay=1, **options)
    return _Lines(delay=_FIRST_LINE, mininterval=_FIRST_LINE, miniters=0, ncols=0, **options)


def say(text: str) -> None:
    """Prints a line without garbling a bar."""
    if sys.stderr is not None:
        tqdm.tqdm.write(text, sys.stderr)
