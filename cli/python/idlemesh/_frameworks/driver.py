"""Opens and closes the sessions of one run, and reports its quote."""

import atexit
import functools
import math
import os
import signal
import sys
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar

from .._base.errors import Error, InvalidInput, warn
from .._base.progress import say
from .._client.jobs import Quote
from .._remote import history
from .._remote.budget import DEFAULT_TOTAL
from .._remote.link import Link, Usage
from .._remote.recovery import RecoveringLink, ScriptLink
from .attachment import Attachment, how_to_continue
from .command import Command
from .generation import GENERATION, patch_generation
from .library_devices import MODELING_UTILS, keep_layers

if TYPE_CHECKING:
    from .._device.session import Session

StepsLeft = Callable[[], int | None]
"""Returns the number of optimizer steps that a training has yet to take, or None if that is unknown."""


class Driver:
    """Gives the mesh to a script for as long as it runs, or to a trainer for each of its outermost calls."""

    of_script: ClassVar["Driver | None"] = None
    """The driver that has the whole process, if there is one."""
    _of_child: ClassVar["Driver | None"] = None  # Its session gives way to that of a trainer which the child attaches.

    def __init__(
        self, attachment: Attachment, resume: str | None, is_child: bool = False, is_interactive: bool = False
    ) -> None:
        self.attachment = attachment
        self.is_child = is_child
        """Whether a script has started this process, which sees its devices but gets the mesh only when it trains."""
        if attachment.is_script:
            Driver.of_script = self
        if is_child:
            Driver._of_child = self
        self._resume = resume
        self._is_interactive = is_interactive
        attachment._usage = Usage() if resume is None else Usage(history.id_of(resume))
        self._command = Command.begin(attachment, attachment.id) if attachment.is_script and not is_child else None
        self._link = self._new_link()
        self._session: Session | None = None
        self._undo = ExitStack()
        self._steps_left: StepsLeft | None = None
        self._notices: set[str] = set()

    def _new_link(self) -> Link:
        attachment = self.attachment
        budget = None if self._command is None else self._command.budget
        if self._is_interactive and budget is not None:
            return RecoveringLink(attachment.options, attachment.precision, attachment._usage, budget)
        return ScriptLink(attachment.options, attachment.precision, self._resume, attachment._usage, budget)

    def change_options(self, options: Mapping[str, Any]) -> None:
        """Gives a notebook other options. A raised budget reaches its job, and any other change needs a new one."""
        assert isinstance(self._link, RecoveringLink) and isinstance(self.attachment.options, dict)
        current = self.attachment.options
        changed = {name: value for name, value in options.items() if value != current.get(name)}
        is_raised = changed.get("max_total", math.inf) >= current.get("max_total", DEFAULT_TOTAL)
        current.update(changed)
        self._command = Command.begin(self.attachment, self.attachment.id)
        if changed.keys() - {"max_total"} or not is_raised:
            self._link.renew()

    def _claim_device(self) -> None:
        """Gives a child process a run of its own within its command's budget, which ends when the process exits."""
        if self._session is None or self._session.has_mesh:
            self._require_current_options()
            return
        command = Command.inherited()
        if command is None:
            return
        attachment = self.attachment
        attachment.options = command.options
        attachment._usage = Usage()
        self.is_child = True
        self._command = command
        self._resume = None
        self._is_interactive = False
        self._link = self._new_link()
        self._session.take_over(self._link)
        self._session.on_quote = self._report
        if not command.dry_run and command.budget.is_first_child():
            cancel = f"python -m idlemesh --cancel {command.budget.id}"
            say(f"idlemesh: each child process that trains gets a device; to cancel them all: {cancel}")
        # The first finalizer registers the exit handler that removes temporary files, which must outlast the session.
        weakref.finalize(self, int).detach()
        atexit.register(self._end_child, os.getpid())

    def _require_current_options(self) -> None:
        """Refuses to train in a child's job if the command has since got other options, such as a region."""
        current = Command.inherited() if self.is_child and self._command is not None else None
        if current is not None and current.options != self.attachment.options:
            raise InvalidInput("the options have changed since this process got its device; start a new pool")

    def _end_child(self, process: int) -> None:
        """Waits for a child's queue. If that fails, so does the process, although its script has ended."""
        if process != os.getpid():
            return
        try:
            self.close(has_succeeded=not hasattr(sys, "last_exc"))
        except SystemExit:  # A dry run has its quote.
            return
        except Exception as e:  # noqa: BLE001 - The module atexit would only print it.
            say(f"idlemesh: {e}")
            sys.stdout.flush()
            os._exit(1)
        if self.attachment.jobs:
            say(f"idlemesh: process {process}: {self.attachment._headline()}")

    def end_command(self) -> None:
        """Ends the jobs that killed children have left, and notes what all children have spent."""
        if self._command is None or self._command.process != os.getpid():
            return
        with suppress(Error):
            self._command.budget.end_orphans()
            self.attachment._children = self._command.budget.spending_of_others(self.attachment.id)

    def open(self) -> None:
        """Opens a session, and patches the libraries so that the script takes the mesh for a local GPU."""
        from .._device import arrays
        from .._device.session import Session
        from . import local_gpu

        if Driver._of_child is not None and not self.is_child:
            Driver._of_child.close(has_succeeded=Driver._of_child._command is not None)
            Driver._of_child._command = None
        attachment = self.attachment
        session = Session(self._link, attachment.precision, attachment.compare, attachment.dry_run)
        session.on_quote = self._report
        session.before_training = self._claim_device
        if not attachment.is_script or self._is_interactive:
            arrays.note_existing()
        session.open(self.is_child and self._command is None)
        self._session = session
        attachment._sessions.append(session.statistics)
        local_gpu.emulate(session, self._undo)
        if not attachment.is_script and GENERATION in sys.modules:  # The launcher patches it at its import.
            patch_generation(self.session, sys.modules[GENERATION], self._undo)
            keep_layers(sys.modules.get(MODELING_UTILS), self._undo)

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
            can_continue = not session.is_refused and not self.is_child and not self._is_interactive
            if attachment.jobs and not is_finished and can_continue:
                say(f"idlemesh: the finished steps are kept; {how_to_continue(attachment)}")
            if not attachment.is_script:
                self._link = self._new_link()
            if Driver._of_child is not None and not self.is_child:
                Driver._of_child.open()

    def discard(self) -> None:
        """Ends the run without its queue, and keeps nothing from which it could be continued."""
        self._link.close(has_succeeded=True)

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
        attachment._first_step = quote if is_training else None
        attachment._sessions[-1].step_peak_bytes = quote.device_memory or 0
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
            end_dry_run_of_parent()
            raise SystemExit(0)


def end_dry_run_of_parent() -> None:
    """Ends the command that has started this process, whose pool would otherwise wait for this process for ever."""
    command = Command.inherited()
    if command is not None and command.dry_run and command.process != os.getpid():
        with suppress(OSError):
            os.kill(command.process, signal.SIGTERM)


def _warn_of_budget(quote: Quote, steps: int, max_total: float | None) -> None:
    needed = min(quote.price or (0,))
    if max_total and needed > max_total:
        warn(
            f"the run needs about {needed:.4g} credits, but max_total is {max_total:g}, so it should end near step "
            f"{int(steps * max_total / needed):,} of {steps:,}; raise max_total"
        )
