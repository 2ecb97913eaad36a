"""Runs all batches of a Lightning validation, test or prediction in one job, and hands its loop the results."""

from collections import deque
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import torch

from .._base.errors import Unsupported
from .._base.progress import say
from .._base.tree import flatten
from .._capture.objects import PRIMITIVES, members, name_of
from .._capture.snapshot import Snapshot
from .._client.jobs import Quote
from .entries import versions_of
from .lightning_queue import Queue, wrap
from .lightning_steps import has_own_hook, package_of
from .outcomes import Tensors
from .trainer_steps import replacing


class _Fetched:
    """Stands in for a loop's data fetcher, whose batches have been read already."""

    def __init__(self) -> None:
        self.items: deque[Any] = deque()
        self.done = False

    def __next__(self) -> Any:
        if not self.items:
            raise StopIteration
        item, self.done = self.items.popleft()
        return item


def evaluate(queue: Queue, loop: Any, stage: str, run: Callable[[], Any]) -> Any:
    """Calls the method run of the loop of the stage "validation", "test" or "predict"."""
    with ExitStack() as undo:
        undo.enter_context(replacing(loop, inference_mode=False))  # Its tensors would not count their changes.
        evaluation = _Evaluation(queue, loop, stage, undo)
        wrap(undo, loop, "on_run_start", evaluation.start)
        return run()


class _Evaluation:
    def __init__(self, queue: Queue, loop: Any, stage: str, undo: ExitStack) -> None:
        self._queue, self._trainer, self._loop, self._stage, self._undo = queue, queue.trainer, loop, stage, undo
        self._arguments: list[Any] = []
        self._results: deque[tuple[Tensors, list[tuple[int, int]]]] = deque()  # with the versions of their batches
        self._snapshot: Snapshot | None = None  # of the model after the job, if hooks run between the batches

    def start(self, original: Callable[[], None]) -> None:
        original()
        self._fetch()
        attachment = self._queue.attachment
        if not self._arguments:
            return
        if self._trainer.sanity_checking:
            # Nothing may be paid before the training's quote, so these batches are only traced, and then run here.
            self._quote()
            self._queue.close()
            return
        if attachment.quote is None or attachment.dry_run:
            attachment.quote = self._quote()
            say(f"idlemesh: an evaluation of {len(self._arguments):,} batches: {attachment.quote}")
        if attachment.dry_run:
            raise SystemExit(0)
        wrap(self._undo, self._trainer.strategy, f"{self._stage}_step", self._step)

    def _fetch(self) -> None:
        """Reads the batches, and applies the hooks of their transfer, which the loop must then not repeat."""
        trainer, loop, fetched = self._trainer, self._loop, _Fetched()
        fetcher = loop._data_fetcher
        has_several = loop.num_dataloaders > 1 and getattr(loop, "_is_sequential", True)
        for batch, index, loader in iter(fetcher.__next__, None):
            batch = trainer.lightning_module._on_before_batch_transfer(batch, dataloader_idx=loader)
            batch = trainer.strategy.batch_to_device(batch, dataloader_idx=loader)
            tensors, structure = flatten(batch, torch.is_tensor)
            batch = structure.fill([x.clone() for x in tensors])  # A loader may reuse its buffers.
            fetched.items.append(((batch, index, loader), fetcher.done))
            named = loop._build_kwargs(batch, index, loader if has_several else None)
            self._arguments.append(loop._build_step_args_from_hook_kwargs(named, f"{self._stage}_step"))
        self._undo.enter_context(replacing(loop, _data_fetcher=fetched))
        wrap(self._undo, trainer.strategy, "batch_to_device", lambda _, batch, *__, **___: batch)
        wrap(self._undo, package_of(trainer).LightningModule, "_on_before_batch_transfer", lambda _, __, x, **___: x)

    def _evaluate(self) -> Any:
        return self._queue.open().evaluate(self._queue.steps.evaluator(self._stage), self._arguments)

    def _quote(self) -> Quote:
        self._queue.open()
        with replacing(self._queue.attachment, dry_run=True):
            quote: Quote = self._evaluate()
        return quote

    def _step(self, _: Any, batch: Any, *__: Any) -> Any:
        if self._arguments:
            versions = [versions_of(arguments[0]) for arguments in self._arguments]
            self._results.extend(zip(self._evaluate(), versions, strict=True))
            self._arguments = []
            if any(has_own_hook(self._trainer, f"on_{self._stage}_batch_{end}") for end in ("start", "end")):
                self._snapshot = Snapshot({("self",): self._trainer.lightning_module})
        results, version = self._results.popleft()
        changed = "the batch" if version != versions_of(batch) else self._changed_attribute()
        if changed:
            raise Unsupported(
                f"a hook changes {changed} between two calls of {self._stage}_step, which run together on the mesh; "
                "change it in the step"
            )
        return self._queue.steps.epilogues.replay(batch, {name: x[0] for name, x in results.items()})

    def _changed_attribute(self) -> str | None:
        for path, owner, old in self._snapshot.changed_objects() if self._snapshot else ():
            new = members(owner) or {}
            for label in old | new:
                place = (*path, label)
                is_read = place[1][1:] in self._queue.read_by_steps - {"__class__"} and label != ".grad"
                before, after = old.get(label), new.get(label)
                is_same = before is after or type(before) is type(after) in PRIMITIVES and before == after
                if is_read and not is_same:
                    return name_of(place)
        return None
