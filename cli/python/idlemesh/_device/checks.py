"""Holds a script's assertions until a wait brings their outcomes from the device.

The outcome of each is an ordinary tensor. A failure therefore leaves the device intact, and a script that catches the
exception can go on.
"""

from typing import NamedTuple

from .._base.source import Location, describe, here
from .._ops.checks import Failure
from .buffers import Buffer, Owner

# A script that never reads a value waits once for this many checks, whose outcomes still fit an entry of the journal.
_MAX_PENDING = 1024


class _Check(NamedTuple):
    outcome: Buffer
    owner: Owner
    """Keeps the outcome among the results of its graph."""
    failure: Failure
    location: Location


class Checks:
    """The assertions whose outcomes the script has not been told yet, in their order."""

    def __init__(self) -> None:
        self._pending: list[_Check] = []

    def __len__(self) -> int:
        return len(self._pending)

    @property
    def is_full(self) -> bool:
        return len(self._pending) >= _MAX_PENDING

    def add(self, outcome: Buffer, owner: Owner, failure: Failure) -> None:
        self._pending.append(_Check(outcome, owner, failure, here()))

    def unknown(self) -> list[Buffer]:
        """Returns the outcomes that the client lacks."""
        return [check.outcome for check in self._pending if check.outcome.mirror is None]

    def guards(self, buffer: Buffer) -> bool:
        """Reports whether a check is younger than a buffer, so that its failure would have prevented a write to that."""
        return bool(self._pending) and (buffer.id or 0) < (self._pending[-1].outcome.id or 0)

    def keep_first(self, count: int) -> None:
        del self._pending[count:]

    def clear(self) -> None:
        self._pending.clear()

    def report(self) -> None:
        """Raises the first failure that the client knows of, and forgets the checks that have passed.

        After a failure it forgets all, because PyTorch would not have made the calls that follow it.
        """
        known = (check for check in self._pending if check.outcome.mirror is not None)
        failed = next((check for check in known if not check.outcome.mirror), None)
        if failed is None:
            self._pending = [check for check in self._pending if check.outcome.mirror is None]
            return
        self.clear()
        raise failed.failure.kind(failed.failure.message + describe(failed.location))
