"""Queues a framework's steps, and runs them on the mesh once something needs their results.

Each flush is a job that starts from the outputs of the one before it. The state comes back only when code reads it.
"""

import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Any, TypeVar

import torch
from torch.overrides import _pop_mode_temporarily
from torch.utils.hooks import RemovableHandle

from .._base.errors import JobFailed, NotFound, warn
from .._base.progress import say
from .._base.tree import flatten
from .._capture.objects import Finder, name_of
from .._capture.snapshot import RandomState, Snapshot
from .._client.jobs import MICROCREDITS, Job, Quote
from .._dynamic_shapes.resizing import CachedPoints
from .._training.epochs import Loop
from .._training.preparation import Preparation
from .._training.run import Run
from .._training.start import prepared, start_prepared
from .._training.submission import Prepared
from .budget import Attachment, Estimator, options_of_next_job
from .callbacks import Edit, Edits, apply
from .context import NeedsContext
from .delivery import Delivery
from .entries import Batches, Entry, checksum_of
from .history import Earlier, Place, Stretch
from .outcomes import Outcome, Tensors, of_evaluation
from .stale import trap_reads

# The queue is in memory, and each job costs the time to move the state between a gateway and a provider.
_MAX_BYTES, _MAX_BATCHES = 512 << 20, 20_000
_MAX_RESTARTS = 3  # before a warning

_T = TypeVar("_T")


class Deferred:
    """The steps of one model and its optimizer, or a list of them. That is None if the model is only evaluated."""

    def __init__(
        self,
        attachment: Attachment,
        objects: dict[str, Any],
        optimizer: Any,
        step: Callable[..., Any],
        seed: int,
        updates: int = 0,
    ) -> None:
        """The step gets a batch, and whether to update the weights afterwards. updates counts those of a checkpoint."""
        self.queue: list[Entry] = []
        self.carried: str | None = None
        """The name of a Python value that the steps change, and that is therefore stale until the next refresh."""
        self.on_gradient: Callable[[], None] | None = None
        """Is called when the user's code reads a gradient between steps, which have all cleared theirs."""
        self._attachment, self._step, self._seed = attachment, step, seed
        self._roots = {"state": {**objects, "optimizer": optimizer}}
        given = optimizer if isinstance(optimizer, list) else [optimizer]
        self._optimizers = [x for x in given if x is not None]
        self._edits = Edits(objects, self._optimizers)
        self._bytes = self._restarts = 0
        self._last: Run | None = None  # whose outputs the next job starts from
        self._newest = ""  # the last job that has changed the state
        self._unloaded: list[Run] = []  # since the last load
        self._history = attachment.history
        self._place = Place("", self._history.stages, updates, 0)  # after the last stretch
        self._history.stages += 1
        self._needs_context = False
        self._is_replaying = False  # whether another process has submitted the last job
        self._traps: ExitStack | None = None
        self._delivery = Delivery(attachment)
        self._estimator = Estimator()
        self._cached_points = CachedPoints()

    @property
    def has_refreshed_early(self) -> bool:
        """Whether a receiver has read the weights, which were by then those of a later step."""
        return self._delivery.has_refreshed_early

    def add(self, batch: Any) -> Entry:
        if self._bytes >= _MAX_BYTES or len(self.queue) >= _MAX_BATCHES:
            self.flush()
        self._note_edits()
        tensors, structure = flatten(batch)
        copies = [torch.as_tensor(x).detach().to("cpu", copy=True) for x in tensors]  # A loader may reuse its buffers.
        self._bytes += sum(x.nbytes for x in copies)
        self.queue.append(Entry(structure.fill(copies), self._edits.pending, checksum_of(copies)))
        self._edits.pending = []
        self._set_traps()
        return self.queue[-1]

    def note_update(self) -> None:
        """Makes the last batch in the queue end with a step of the optimizer."""
        entry = self.queue[-1]
        groups = (group for optimizer in self._optimizers for group in optimizer.param_groups)
        settings = [(name, float(x)) for group in groups for name, x in sorted(group.items()) if isinstance(x, float)]
        entry.updates = True
        entry.checksum = zlib.crc32(repr(settings).encode(), entry.checksum)
        self._set_traps()

    def abandon(self) -> None:
        """Drops the queue after an error, so that reading the weights gives those that were paid for at no cost."""
        if self.queue and not self._attachment.dry_run:
            say(f"idlemesh: the last {len(self.queue):,} batches that the loop has counted were not trained")
        self._edits.pending, self.queue = self._later_edits(0), []
        self._history.branch = f"{self._attachment.jobs[-1:]} {self._attachment.training_batches}"
        if not self._unloaded:
            self._load()

    def finish(self) -> None:
        """Ends a training. The objects get its state, which the mesh keeps only for its retention."""
        self.refresh()
        if not self._attachment.is_script:
            self._history.finish()

    def quote(self) -> Quote:
        """Quotes the queued steps."""
        self._note_edits()
        with self._prepared(replace(self._loop(self.queue), dry_run=self._attachment.dry_run)) as ready:
            return ready.quote

    def flush(self) -> None:
        """Runs the queued steps up to the last update."""
        self._note_edits()
        self._train()

    def refresh(self) -> None:
        """Gives the objects their state after the last update."""
        self._delivery.note_refresh()
        self.flush()
        self._load()

    def evaluate(self, function: Callable[[Any], Tensors], batches: Sequence[Any]) -> list[Tensors] | Quote:
        """Flushes, and returns a function's results in evaluation mode from the same job, or a dry run's quote."""
        self._note_edits()
        entries = self._updates()

        def validation() -> Iterator[Any]:
            apply(self._later_edits(len(entries)))
            yield from batches

        loop = replace(self._loop(entries), validate=function, validation=validation())
        if self._attachment.dry_run:
            with self._prepared(replace(loop, dry_run=True)) as ready:
                return ready.quote
        results = self._run(loop, entries, batches)
        if self.carried and not self.queue:
            # The job has had these edits, and making them again would reset a sum. Only its modes are set back.
            self._edits.pending = [edit for edit in self._edits.pending if edit.label == ".training"]
        if self.carried:
            self._load()
        return results

    @contextmanager
    def without_loading(self) -> Iterator[str | None]:
        """Lets the caller trace the stale objects. It yields the job that has their state, unless that is loaded."""
        job = self._unloaded[-1].id if self._unloaded else None
        if job is not None:
            self._history.require_state(job)
        with self._untrapped():
            yield job

    def _note_edits(self) -> None:
        structural = self._edits.note()
        if structural is None:
            return
        self._restarts += bool(self.queue)
        if self._restarts == _MAX_RESTARTS and self.queue:
            warn(f"each change of {structural} between steps ends a job and moves the whole state; change only numbers")
        self._train()
        self._load()
        if not self.queue:
            self._edits.pending, self._edits.inverses = [], {}

    def _updates(self) -> list[Entry]:
        """Leaves out the batches after the last update, so that no gradient comes back to the framework's loop."""
        count = max((number for number, entry in enumerate(self.queue, 1) if entry.updates), default=0)
        return self.queue[:count]

    def _later_edits(self, first: int) -> list[Edit]:
        return [edit for entry in self.queue[first:] for edit in entry.edits] + self._edits.pending

    def _train(self) -> None:
        entries = self._updates()
        if entries and not self._attachment.dry_run:
            self._run(self._loop(entries), entries, ())

    def _loop(self, entries: Sequence[Entry]) -> Loop:
        if self._last is None:
            self._load()
        attachment = self._attachment
        return Loop(
            roots=self._roots,
            step=lambda item: None if item is None else self._step(*item),
            loader=Batches(entries, lambda: self._needs_context),
            epochs=1,
            validate=None,
            validation=None,
            after_epoch=None,
            seed=self._seed,
            compare=attachment.compare and not self._newest,
            dry_run=False,
            options={},
            resume=self._last,
            precision=attachment.precision,
            is_deferred=True,
            cached_points=self._cached_points,
        )

    @contextmanager
    def _prepared(self, loop: Loop, estimate: Quote | None = None) -> Iterator[Prepared]:
        attachment = self._attachment
        loop = replace(loop, options=options_of_next_job(attachment))
        with self._untrapped(), self._edits.undone(), ExitStack() as stack:
            ready = self._with_context_if_needed(lambda: stack.enter_context(prepared(loop, estimate)))
            self._history.note_quote(ready.quote)
            attachment.options = {
                **attachment.options,
                "max_total": attachment.options.get("max_total") or ready.quote.max_total,
            }
            self.carried = self.carried or self._carried_by(ready.preparation)
            yield ready

    def _with_context_if_needed(self, prepare: Callable[[], _T]) -> _T:
        random = RandomState([])
        with suppress(NeedsContext):
            return prepare()
        random.restore()
        self._needs_context = True
        return prepare()

    def _carried_by(self, preparation: Preparation) -> str | None:
        journal, finder = preparation.schedule.steps.journal, Finder(self._roots)
        leaves = journal.latest_leaves()
        for path in journal.paths():
            leaf = leaves[path]
            is_number = type(leaf) in (int, float) or type(leaf) is tuple and leaf[0] == "variable"
            is_own = path[0] == "state" and path[1] != "['optimizer']" and path[-1] != ".grad"
            owner = finder.find(path[:-1]) if is_number and is_own else None
            is_edit = (id(owner), path[-1]) in self._edits.inverses
            if is_number and is_own and not is_edit and not isinstance(owner, RemovableHandle):
                return name_of(path).removeprefix("state['").replace("']", "", 1)
        return None

    def _stretch_of(self, entries: Sequence[Entry], batches: Sequence[Any]) -> Stretch:
        place = self._place._replace(
            branch=self._history.branch, evaluation=0 if entries else self._place.evaluation + 1
        )
        checksums = [entry.checksum for entry in entries], [checksum_of(flatten(batch)[0]) for batch in batches]
        self._place = place._replace(updates=place.updates + sum(entry.updates for entry in entries))
        return Stretch(place, zlib.crc32(repr(checksums).encode()))

    def _run(self, loop: Loop, entries: Sequence[Entry], batches: Sequence[Any]) -> list[Tensors]:
        """Runs a stretch of the loop to its end, and returns the results of its evaluation's batches."""
        stretch = self._stretch_of(entries, batches)
        has_own_weights = not entries and self._last is None  # They need not be those that were evaluated before.
        earlier = Earlier() if has_own_weights else self._history.earlier(stretch)
        self._attachment.spent += earlier.spent_ucr / MICROCREDITS
        if earlier.seed is not None:
            self._seed = earlier.seed
        if earlier.outcome is not None:
            return self._replay(loop, entries, earlier.outcome)
        if self._is_replaying:
            self._load()  # Objects from a framework's checkpoint would otherwise count as edited.
            loop = replace(loop, resume=None)
        if earlier.interrupted is not None:
            loop = replace(loop, resume=earlier.interrupted, compare=False)
        return self._submit(replace(loop, seed=self._seed), entries, len(batches), stretch)

    def _replay(self, loop: Loop, entries: Sequence[Entry], outcome: Outcome) -> list[Tensors]:
        """Takes the results of another process's job. The steps are traced, because they note their results' form."""
        results = of_evaluation(outcome.results, outcome.lines)
        say(f"idlemesh: taking {len(entries) + len(results):,} batches from {outcome.job}")
        with self._untrapped(), self._edits.undone():
            preparation = self._with_context_if_needed(lambda: _traced(loop))
            self.carried = self.carried or self._carried_by(preparation)
        run = Run(outcome.job, state=self._roots["state"])
        run._objects = preparation.schedule.steps.journal.objects
        self._is_replaying = True
        replaced = self._advance(run, entries)
        self._set_traps()
        self._delivery.deliver(run, outcome.lines, entries, outcome.results)
        self._history.note_replaced(replaced)
        return results

    def _submit(self, loop: Loop, entries: Sequence[Entry], evaluated: int, stretch: Stretch) -> list[Tensors]:
        history = self._history
        history.free_quota()
        counts = len(entries), evaluated
        with self._prepared(loop, self._estimator.estimate(counts)) as ready:
            if not ready.preparation.lines:  # The quote for an interrupted stretch covers only its remainder.
                self._estimator.note(counts, ready.quote)
            run = start_prepared(ready, Run(""), history.labels(stretch))
            history.note_job(stretch, run.id)
            replaced = self._advance(run, entries)
        try:
            results = self._delivery.follow(run, ready.preparation, entries)
        except BaseException:
            self._last = None
            raise
        history.note_replaced(replaced)
        return results

    def _advance(self, run: Run, entries: Sequence[Entry]) -> str:
        """Hands entries over to a job. It returns the job whose state is not needed after that one, if there is one."""
        del self.queue[: len(entries)]
        self._bytes = 0
        self._attachment.jobs.append(run.id)
        if not entries and not self.carried:
            return run.id
        self._last = run
        self._unloaded.append(run)
        replaced, self._newest = self._newest, run.id
        return replaced

    def _load(self) -> None:
        """Loads the newest state that a job has reached. Until the next batch, nothing is then stale."""
        with self._untrapped():
            for run in reversed(self._unloaded):
                self._history.require_state(run.id)
                with suppress(JobFailed):
                    Job(run.id).wait(progress=False)
                try:
                    with self._edits.loading(self._later_edits(0)):
                        run.load()
                    break
                except NotFound:  # A job that has failed may have no state.
                    if run is self._last:
                        raise
            self._unloaded = []
            self._last = None  # The script may now change the weights, so the next job starts from the objects.
            self._is_replaying = False
        self._remove_traps()

    def _tensors(self) -> list[torch.Tensor]:
        return [found.tensor for found in Snapshot({("",): self._roots}, keeps_counters=False).tensors]

    def _remove_traps(self) -> None:
        if self._traps is not None:
            self._traps.close()
            self._traps = None

    def _set_traps(self) -> None:
        if self._traps is None and (self.queue or self._unloaded):
            self._traps = trap_reads(self._tensors(), self._optimizers, self.refresh, self.on_gradient)

    @contextmanager
    def _untrapped(self) -> Iterator[None]:
        """Lets the package use the objects, whatever mode the script is in, and spares the script's generators."""
        self._remove_traps()
        with ExitStack() as stack:
            stack.callback(self._set_traps)
            stack.callback(RandomState([]).restore)
            for _ in range(torch._C._len_torch_function_stack()):
                stack.enter_context(_pop_mode_temporarily())
            stack.enter_context(torch.inference_mode(False))
            stack.enter_context(torch.enable_grad())
            yield


def _traced(loop: Loop) -> Preparation:
    """Goes through a loop without writing a job."""
    preparation = Preparation(replace(loop, resume=None, compare=False))
    with preparation.tracing():
        preparation.schedule.fill(None, bool)
    return preparation
