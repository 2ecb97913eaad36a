"""The package's exceptions, most of which stand for an exit code of meshctl."""

import os
import warnings
from collections.abc import Sequence

from .source import PACKAGE, within_script


class Error(Exception):
    """The base class. The message names the cause and, if there is one, the next step."""

    def __init__(self, *args: object, code: str | None = None) -> None:
        super().__init__(*args)
        self.code: str | None = code
        """The cause as a word that no release changes, such as "storage_quota", or None if the class says it all."""


class InvalidInput(Error):
    """An option, a file or a model is invalid."""


class Unsupported(InvalidInput):
    """The model or the optimizer uses something that the mesh cannot run. Nothing was uploaded."""


class NoProvider(Error):
    """No provider matches the job, or none at its price."""


class PermissionDenied(Error):
    """The key may not do this."""


class NotFound(Error):
    """There is no such job or entry."""


class InsufficientFunds(Error):
    """Credits, the storage quota or disk space do not suffice."""


class VerificationFailed(Error):
    """A signature, a proof or a result is wrong."""


class JobFailed(Error):
    """The job was cancelled, or its module failed."""


class TimedOut(JobFailed):
    """A task has reached its time limit."""


class NotFinite(JobFailed):
    """A run has stopped, because its next step would have made the state NaN or infinite."""


class StillRunning(Error, TimeoutError):
    """The timeout of a wait has passed. The job goes on."""


def listed(names: Sequence[str], most: int = 3) -> str:
    """Joins the first names for a message, and counts the rest."""
    rest = f" and {len(names) - most} more" if len(names) > most else ""
    return ", ".join(names[:most]) + rest


def warn(message: str) -> None:
    """Issues a UserWarning at the line that has called the package."""
    outermost = 1
    for level, frame in enumerate(within_script(), 1):
        if frame.f_code.co_filename.startswith(PACKAGE + os.sep):
            outermost = level
    warnings.warn(message, stacklevel=outermost + 1)


BY_EXIT_CODE: dict[int, type[Error]] = {
    2: InvalidInput,
    3: NoProvider,
    4: PermissionDenied,
    5: NotFound,
    6: InsufficientFunds,
    7: VerificationFailed,
    124: TimedOut,
}
