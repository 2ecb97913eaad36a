"""Runs all batches of a transformers Trainer's evaluation in one job, and hands its loop the results.

The job starts at the loop's first call of prediction_step, so it sees whatever a subclass has changed around that loop.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, nullcontext
from typing import Any

import torch
from accelerate.data_loader import DataLoaderStateMixin  # type: ignore[import-untyped]

from .._base.errors import warn
from .._base.progress import say
from .._base.tree import flatten
from .budget import Attachment
from .deferred import Deferred
from .entries import versions_of
from .trainer_generation import Generation, generates
from .trainer_steps import PredictionStep, replacing

_PLACE = ("end_of_dataloader", "remainder")  # Accelerate trims the results of the last batch by these.


def _identity_of(batch: Any) -> Any:
    return versions_of(batch), flatten(batch)[1]


class _Prefetched:
    """Stands in for a loader, and reads all its batches before it yields the first.

    The loader runs only once, because a second pass would advance the generators of a collator that masks.
    """

    def __init__(self, loader: Any) -> None:
        self.batches: list[Any] = []
        """Those of the current pass."""
        self.results: list[Any] | None = None
        """The results of these batches, once their job has run."""
        self._loader = loader
        self._is_tracked = isinstance(loader, DataLoaderStateMixin)
        self._unclaimed: tuple[int, Any] | None = None  # the index and the identity of the batch that was yielded last

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def __len__(self) -> int:
        return len(self._loader)

    def __iter__(self) -> Iterator[Any]:
        loader = self._loader
        names = _PLACE if self._is_tracked else ()
        with torch.inference_mode(False):  # Its tensors would not count their changes.
            items = [(batch, {name: getattr(loader, name) for name in names}) for batch in loader]
        self.batches, self.results = [batch for batch, _ in items], None
        with ExitStack() as stack:
            if self._is_tracked:
                loader.begin()
                stack.callback(loader.end)
            for index, (batch, place) in enumerate(items):
                self._unclaimed = index, _identity_of(batch)
                for name, value in place.items():
                    setattr(loader, name, value)
                yield batch

    def claim(self, batch: Any) -> int | None:
        """Returns the index of the batch that was yielded last, but only once and if it is unchanged."""
        unclaimed, self._unclaimed = self._unclaimed, None
        return unclaimed[0] if unclaimed and unclaimed[1] == _identity_of(batch) else None

    def untrimmed(self) -> AbstractContextManager[None]:
        """Keeps accelerate from trimming what the steps of other batches gather, if the first batch is the last."""
        return replacing(self._loader, end_of_dataloader=False) if self._is_tracked else nullcontext()


class Evaluation:
    """One call of a trainer's evaluation_loop."""

    def __init__(self, trainer: Any, attachment: Attachment, deferred: Callable[[], Deferred], loader: Any) -> None:
        """The function returns the deferred steps of the model that the trainer has at that time."""
        self._trainer, self._attachment, self._deferred = trainer, attachment, deferred
        self._loader = _Prefetched(loader)
        self._own = {name: getattr(trainer, name) for name in ("prediction_step", "preprocess_logits_for_metrics")}
        # Each job sets these fields.
        self._options: tuple[bool, list[str] | None]
        self._step: PredictionStep | Generation

    def run(self, loop: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        with replacing(self._trainer, prediction_step=self._predict, preprocess_logits_for_metrics=None):
            return loop(self._loader, *args, **kwargs)

    def _predict(
        self, model: Any, inputs: Any, prediction_loss_only: bool, ignore_keys: list[str] | None = None, **more: Any
    ) -> Any:
        trainer, loader, options = self._trainer, self._loader, (prediction_loss_only, ignore_keys)
        index = loader.claim(inputs)
        is_own_model = model is trainer.model or model is trainer.model_wrapped
        has_same_options = not more and (loader.results is None or options == self._options)
        with replacing(trainer, **self._own):
            if index is None or not is_own_model or not has_same_options:
                return self._predict_here(model, inputs, prediction_loss_only, ignore_keys=ignore_keys, **more)
            if loader.results is None:
                self._options = options
                loader.results = self._evaluate(*options)
            return self._step.result_of(loader.results[index])

    def _predict_here(self, *args: Any, **kwargs: Any) -> Any:
        trainer = self._trainer
        name = type(trainer).__name__
        warn(f"{name}.evaluation_loop changes or repeats a call of prediction_step, so that runs on this machine")
        loss, logits, labels = trainer.prediction_step(*args, **kwargs)
        if logits is not None and trainer.preprocess_logits_for_metrics is not None:
            logits = trainer.preprocess_logits_for_metrics(logits, labels)
        return loss, logits, labels

    def _evaluate(self, only_loss: bool, ignore_keys: list[str] | None) -> Any:
        trainer, attachment = self._trainer, self._attachment
        if generates(trainer) and not only_loss:
            self._step = Generation(trainer, attachment)
        else:
            self._step = PredictionStep(trainer, only_loss, ignore_keys)
        if attachment.quote is None or attachment.dry_run:
            with replacing(attachment, dry_run=True):
                quote = self._run_job()
            attachment.quote = attachment.quote or quote
            caveat = ", without its generation" if isinstance(self._step, Generation) else ""
            say(f"idlemesh: an evaluation of {len(self._loader.batches):,} batches{caveat}: {quote}")
        if attachment.dry_run:
            raise SystemExit(0)
        return self._run_job()

    def _run_job(self) -> Any:
        """Returns the results of all batches, or a dry run's quote."""
        deferred, batches = self._deferred(), self._loader.batches
        with self._loader.untrimmed():
            if isinstance(self._step, Generation):
                return self._step.evaluate(deferred, batches)
            return deferred.evaluate(self._step, batches)
