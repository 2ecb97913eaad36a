"""Opens and closes the sessions of one run, and reports its quote."""

import functools
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar

from .._base.errors import warn
from .._base.progress import say
from .._client.jobs import Quote
from .._remote.link import Link, Usage
from .attachment import Attachment, how_to_continue
from .generation import GENERATION, patch_generation

if TYPE_CHECKING:
    from .._device.session import Session

StepsLeft = Callable[[], int | None]
"""Returns the number of optimizer steps that a training has yet to take, or None if that is unknown."""


class Driver:
    """Gives the mesh to a script for as long as it runs, or to a trainer for each of its outermost calls."""

    _of_child: ClassVar["Driver | None"] = None  # Its session gives way to that of a trainer which the child attaches.

    def __init__(self, attachment: Attachment, resume: str | None, is_child: bool = False) -> None:
        self.attachment = attachment
        self.is_child = is_child
        """Whether a script has started this process, which then sees its devices but moves nothing to the mesh."""
        if is_child:
            Driver._of_child = self
        self._resume = resume
        self._link = self._new_link(None)
        attachment._usage = self._link.usage
        self._session: Session | None = None
        self._undo = ExitStack()
        self._steps_left: StepsLeft | None = None
        self._notices: set[str] = set()

    def _new_link(self, usage: Usage | None) -> Link:
        return Link(self.attachment.options, self.attachment.precision, self._resume, usage)

    def open(self) -> None:
        """Opens a session, and patches the libraries so that the script takes the mesh for a local GPU."""
        from .._device import arrays
        from .._device.session import Session
        from . import local_gpu

        if Driver._of_child is not None and not self.is_child:
            Driver._of_child.close(has_succeeded=False)
        attachment = self.attachment
        session = Session(self._link, attachment.precision, attachment.compare, attachment.dry_run)
        session.on_quote = self._report
        if not attachment.is_script:
            arrays.note_existing()
        session.open(self.is_child)
        self._session = session
        attachment._sessions.append(session.statistics)
        local_gpu.emulate(self._undo)
        if not attachment.is_script and GENERATION in sys.modules:  # The launcher patches it at its import.
            patch_generation(self.session, sys.modules[GENERATION], self._undo)

    def session(self) -> "Session | None":
        return self._session

    def close(self, has_succeeded: bool) -> None:
        """Waits for the queued work if the caller has succeeded. A run that has not finished says how to continue."""
        attachment, session = self.attachment, self._session
        if session is None:
            return
        self._session = None
        self._undo.close()
        is_finished = False
        try:
            session.close(has_succeeded and not attachment.dry_run, keeps_tensors=not attachment.is_script)
            is_finished = has_succeeded
        finally:
            if attachment.jobs and not is_finished and not session.is_refused:
                say(f"idlemesh: the finished steps are kept; {how_to_continue(attachment)}")
            if not attachment.is_script:
                self._link = self._new_link(attachment._usage)
            if Driver._of_child is not None and not self.is_child:
                Driver._of_child.open()

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Opens a session for the block, unless one is open already."""
        if self._session is not None:
            yield
            return
        self.open()
        try:
            yield
        except BaseException:
            self.close(has_succeeded=False)
            raise
        self.close(has_succeeded=True)

    def call(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        with self.opened():
            return function(*args, **kwargs)

    @contextmanager
    def training(self, steps_left: StepsLeft, has_checkpoint: bool) -> Iterator[None]:
        """Opens a session for a framework's training, and scales the first step's quote by the number of steps left.

        If the framework starts from a checkpoint of its own, no step of an earlier run is replayed.
        """
        from torch.optim.optimizer import register_optimizer_step_pre_hook

        if has_checkpoint:
            self._link.skip_replay()
        outer = self._steps_left
        self._steps_left = functools.cache(steps_left)
        # The quote may come after the framework has counted the first step, so the number is taken before that.
        hook = register_optimizer_step_pre_hook(self._count_steps)
        try:
            with self.opened():
                yield
        finally:
            hook.remove()
            self._steps_left = outer

    def _count_steps(self, *_: Any) -> None:
        if self._steps_left is not None:
            self._steps_left()

    def notify(self, text: str) -> None:
        """Prints a notice once."""
        if text not in self._notices:
            self._notices.add(text)
            say(f"idlemesh: {text}")

    def use_int8(self) -> None:
        """Switches the run to int8, in place of a model in 4 or 8 bits. After a job in float32, it only notifies."""
        attachment = self.attachment
        if attachment.jobs and attachment.precision != "int8":
            self.notify("the model is not quantized, because the run has begun in float32; pass --precision int8")
            return
        attachment.precision = "int8"
        self._link.use_precision("int8")
        if self._session is not None:
            self._session.precision = "int8"
        self.notify("the model in 4 or 8 bits runs in the mesh's int8, which stores frozen weights in 8 bits")

    def _report(self, quote: Quote) -> None:
        """Prints a quote, scaled to the remaining training steps if they are known. A dry run then exits."""
        attachment = self.attachment
        is_training = attachment._sessions[-1].backward_passes > 0
        steps = self._steps_left() if is_training and self._steps_left is not None else None
        if steps is not None:
            quote = replace(quote.scaled(steps), timeout=None)
            say(f"idlemesh: {steps:,} steps like the first, without evaluations: {quote}")
            _warn_of_budget(quote, steps, attachment.options.get("max_total", quote.max_total))
        else:
            say(f"idlemesh: the first {'step' if is_training else 'evaluation'}: {quote}")
        if is_training or attachment.quote is None:
            attachment.quote = quote
        if attachment.dry_run:
            if quote.refusal is not None:
                warn(f"this run would be refused: {quote.refusal}")
            raise SystemExit(0)


def _warn_of_budget(quote: Quote, steps: int, max_total: float | None) -> None:
    needed = min(quote.price or (0,))
    if max_total and needed > max_total:
        warn(
            f"the run needs about {needed:.4g} credits, but max_total is {max_total:g}, so it should end near step "
            f"{int(steps * max_total / needed):,} of {steps:,}; raise max_total"
        )
