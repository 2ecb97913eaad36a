"""Sends requests to the service.

Those of the first step are held back if possible, so that the user sees the step's quote before anything runs.
"""

import tempfile
from collections.abc import Callable
from pathlib import Path

from .._base.errors import NoProvider
from .._base.tree import Array
from .._client.jobs import Quote
from .._remote.link import Link
from .._remote.replies import lacks_memory
from .._remote.request import Request
from .checksums import Checksum

_MAX_UNQUOTED_REQUESTS = 64


class Outbox:
    """Holds the request that is being built, and the requests that wait for the first quote."""

    def __init__(self, link: Link, write_weights: Callable[[Path], None], is_dry_run: bool) -> None:
        self.request = Request()
        """The commands that the next call of send takes."""
        self.is_dry_run = is_dry_run
        self.on_quote: Callable[[Quote], None] | None = None
        """A function that is called once, with the quote of the first step."""
        self.repair: Callable[[Request], None] = lambda _: None
        """A function that gets each request that was held back behind another, whose failure may affect it."""
        self._link = link
        self._write_weights = write_weights
        self._directory: tempfile.TemporaryDirectory[str] | None = None
        self._unquoted: list[Request] = []
        self._unsent: list[tuple[Request, int]] = []  # Each request is paired with its checksum.

    def start(self) -> None:
        """Writes the weights, when the first graph needs the device. Until then, nothing is sent."""
        if self._directory is None:
            self._directory = tempfile.TemporaryDirectory(prefix="idlemesh-")
            self._write_weights(Path(self._directory.name))
            self._link.start(Path(self._directory.name))

    def send(self, checksum: Checksum, ends_first_step: bool, waits: bool = False) -> dict[int, Array]:
        """Sends the current request, and returns the tensors that it reads, by their IDs.

        Before the quote, a request for which the caller does not wait may be held back. A dry run raises SystemExit
        instead of sending, once it has its quote.
        """
        if self._directory is None:
            return {}
        request, self.request = self.request, Request()
        self._unsent.append((request, checksum.number()))
        if self.on_quote is not None:
            self._unquoted.append(request)
            if ends_first_step or len(self._unquoted) == _MAX_UNQUOTED_REQUESTS or waits and self.is_dry_run:
                self._quote()
            elif not waits:
                return {}
        return self._send_all()

    def finish(self) -> None:
        """Waits until the device has run all requests."""
        if self._unsent:
            self._quote()
            self._send_all()
        if self._directory is not None:
            self._link.wait()

    def close(self) -> None:
        if self._directory is not None:
            self._directory.cleanup()

    def _quote(self) -> None:
        on_quote, self.on_quote = self.on_quote, None
        requests, self._unquoted = self._unquoted, []
        if on_quote is None:
            return
        try:
            on_quote(self._link.quote(requests))
        except NoProvider as refusal:  # The link turns a lack of memory into the failure of a run when it gets that.
            if self.is_dry_run or not lacks_memory(refusal):
                raise

    def _send_all(self) -> dict[int, Array]:
        if self.is_dry_run:
            raise SystemExit(0)
        values: dict[int, Array] = {}
        while self._unsent:
            request, checksum = self._unsent.pop(0)
            values = self._link.send(request, checksum)
            if self._unsent:
                self.repair(self._unsent[0][0])
        return values
