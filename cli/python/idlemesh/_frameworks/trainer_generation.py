"""Runs the evaluations of a Seq2SeqTrainer with predict_with_generate.

The losses come from the job that trains. Further jobs generate the tokens, and read the trained weights among that
job's outputs. The trainer's own prediction_step then gets both in place of the model's results.
"""

import functools
import io
import tempfile
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import torch
import transformers

from .._base import cache
from .._base.errors import Error, Unsupported
from .._base.tree import Array, to_numpy
from .._capture.objects import Finder
from .._capture.snapshot import RandomState
from .._client import meshctl
from .._client.jobs import MICROCREDITS, Job, Quote, submit
from .._format.onnx import StoredTensor
from .._format.precision import runner_arguments
from .._inference.generation.mapping import TracedGeneration
from .._inference.map import in_consecutive_jobs
from .._training import origins
from .._training.checkpoint import SMALL_BYTES, StateFile
from .._training.download import latest_checkpoint, remaining_files
from .._training.stream import erasure_ends_check
from .budget import Attachment, options_of_next_job
from .deferred import Deferred
from .outcomes import Tensors
from .trainer_steps import replacing

_FLOAT32 = np.dtype(np.float32)
_Trained = dict[int, StoredTensor | Array]  # by the ID of the model's own tensor


def generates(trainer: Any) -> bool:
    return isinstance(trainer, transformers.Seq2SeqTrainer) and getattr(trainer.args, "predict_with_generate", False)


class _Loss:
    """Computes the loss as Seq2SeqTrainer does when it generates, which is without compute_loss."""

    def __init__(self, trainer: Any) -> None:
        self._trainer = trainer

    def __call__(self, inputs: Any) -> Tensors:
        if "labels" not in inputs:
            return {"loss": torch.zeros(1)}
        outputs, smoother = self._trainer.model(**inputs), self._trainer.label_smoother
        loss = outputs[0] if smoother is None else smoother(outputs, inputs["labels"])
        return {"loss": loss.mean()[None]}


class Generation:
    """The evaluations of one trainer."""

    def __init__(self, trainer: Any, attachment: Attachment) -> None:
        if type(trainer).prediction_step is not transformers.Seq2SeqTrainer.prediction_step:
            raise Unsupported(
                f"predict_with_generate cannot follow {type(trainer).__name__}.prediction_step on the mesh; "
                "leave it out, and call idlemesh.generate"
            )
        self._preprocess = trainer.preprocess_logits_for_metrics
        self._trainer, self._attachment = trainer, attachment

    def check_training(self) -> None:
        """Refuses a model or a setting before the training is paid for, and not at its first evaluation."""
        trainer, random = self._trainer, RandomState([])
        data = trainer.train_dataset if trainer.eval_dataset is None else trainer.eval_dataset
        if isinstance(data, dict):
            data = next(iter(data.values()))
        settings = {"max_length": trainer.args.generation_max_length, "num_beams": trainer.args.generation_num_beams}
        if hasattr(data, "__len__") and len(data):  # A stream may not give its first batch again.
            with replacing(trainer, _gen_kwargs=settings), warnings.catch_warnings():
                # The script may yet pass a length to evaluate or predict.
                warnings.filterwarnings("ignore", "Using the model-agnostic default")
                self._check([next(iter(trainer.get_test_dataloader(data)))])
        random.restore()

    def _check(self, batches: Sequence[Any]) -> None:
        """Traces the first batch, which raises whatever its job would."""
        config = self._trainer.model.generation_config
        with replacing(config, **vars(config)), tempfile.TemporaryDirectory(prefix="idlemesh-") as directory:
            for arguments in self._calls(batches[:1]):
                self._traced({}, torch.Generator(), Path(directory)).prepare(arguments)

    def evaluate(self, deferred: Deferred, batches: Sequence[Any]) -> list[Any] | Quote:
        """Is like Deferred.evaluate, and returns what result_of takes."""
        attachment = self._attachment
        if not self._trainer.is_in_train:
            self._check(batches)
        losses = deferred.evaluate(_Loss(self._trainer), batches)
        if isinstance(losses, Quote):
            return losses
        # A script that is continued gets the same job for its losses, and so finds the tokens that it has paid for.
        key = cache.key("tokens", attachment.id, attachment.jobs[-1], repr(vars(self._trainer).get("_gen_kwargs")))
        saved = cache.get(key)
        if saved is None:
            before, file = attachment.spent, io.BytesIO()
            tokens = self._tokens(deferred, batches)
            torch.save((tokens, attachment.spent - before), file)
            cache.put(key, file.getvalue())
        else:
            tokens, cost = torch.load(io.BytesIO(saved), weights_only=True)
            attachment.spent += cost
        return list(zip(batches, tokens, losses, strict=True))

    def result_of(self, result: Any) -> Any:
        """Returns the loss, the tokens and the labels of a batch, after preprocess_logits_for_metrics."""
        (loss, tokens, labels), _ = self._step(*result)
        return loss, tokens if self._preprocess is None or tokens is None else self._preprocess(tokens, labels), labels

    def _step(self, batch: Any, tokens: torch.Tensor, outputs: Tensors) -> tuple[Any, dict[str, Any]]:
        """Returns the result of prediction_step for a model that gives these results, and the arguments of generate."""
        trainer, arguments = self._trainer, {}

        def generate(**given: Any) -> torch.Tensor:
            arguments.update(given)
            return tokens

        with replacing(trainer.model, generate=generate), replacing(trainer, label_smoother=None):
            return type(trainer).prediction_step(trainer, lambda **_: outputs, batch, False), arguments

    def _calls(self, batches: Iterable[Any]) -> Iterator[dict[str, Any]]:
        """Yields generate's arguments, while the model is as generate would find it."""
        model = self._trainer.model
        model.eval()
        for batch in batches:
            settings = dict(vars(model.generation_config))  # The first step fills in defaults after it has generated.
            _, arguments = self._step(batch, torch.zeros(1, 1, dtype=torch.long), {"loss": torch.zeros(1)})
            with replacing(model.generation_config, **settings):
                yield arguments

    def _traced(self, trained: _Trained, generator: torch.Generator, directory: Path) -> TracedGeneration:
        settings = self._attachment.compare, self._attachment.precision
        return TracedGeneration(self._trainer.model, {}, generator, directory, *settings, trained=trained)

    def _tokens(self, deferred: Deferred, batches: Sequence[Any]) -> list[torch.Tensor]:
        trainer = self._trainer
        generator = torch.Generator().manual_seed(trainer.args.seed + trainer.state.global_step)
        jobs: list[Job] = []
        try:
            with deferred.without_loading() as job:
                trained = _loaded_weights(trainer.model) if job is None else _weights_of(job, trainer)
                convert = functools.partial(self._traced, trained, generator)
                return list(in_consecutive_jobs(convert, self._calls(batches), functools.partial(self._run, jobs)))
        finally:
            for own in jobs:  # Their inputs would keep a copy of the weights for each evaluation.
                with suppress(Error):
                    if not erasure_ends_check(own.id):
                        meshctl.run("job", "erase", "--", own.id)

    def _run(self, jobs: list[Job], file: Path, inputs: Mapping[str, Path]) -> Job:
        """Runs a job to its end, so that the next one knows what is left of the budget."""
        attachment = self._attachment
        job = submit(file, runner_arguments(attachment.precision), inputs=inputs, **options_of_next_job(attachment))
        attachment.jobs.append(job.id)
        try:
            job.wait()
        except BaseException:
            with suppress(Error):
                job.cancel()
            raise
        finally:
            with suppress(Error):
                attachment.spent += job.status()["spent_ucr"] / MICROCREDITS
        jobs.append(job)
        return job


def _weights_of(job: str, trainer: Any) -> _Trained:
    """Finds the model's tensors in the state of a job. Only the small ones are downloaded."""
    checkpoint = latest_checkpoint(Job(job).status(), is_whole=False)
    finder = Finder({"state": {"model": trainer.model, "trainer": trainer}})
    trained: _Trained = {}
    for name in checkpoint.header.changed:
        tensor = finder.find(checkpoint.header.originals[name])
        if not isinstance(tensor, torch.Tensor):
            continue
        elements = checkpoint.elements_of(name) if tensor.is_floating_point() else checkpoint.tensors[name]
        if isinstance(elements, StateFile):
            trained[id(tensor)] = elements.locate(name, tensor.shape, _FLOAT32)
        else:
            trained[id(tensor)] = to_numpy(elements).copy()
    return trained


def _loaded_weights(model: torch.nn.Module) -> _Trained:
    """Finds the large weights that are still as they were loaded from a job, and so need no upload."""
    origin = origins.origin_of(model.parameters())
    if origin is None or not origin.job:
        return {}
    files = remaining_files(origin.job)
    trained: _Trained = {}
    for tensor in model.parameters():
        source = origins.source_in(origin, tensor)
        if source is not None and source.name in files and files[source.name].size > SMALL_BYTES:
            trained[id(tensor)] = files[source.name].locate(source.name, tensor.shape, _FLOAT32)
    return trained
