"""Splits a call of a pipeline or of a sentence encoder into the parts before and after its model.

The library's own code runs twice. The first pass stops at the model, and the second gets the mesh's results there.
"""

import copy
import functools
import inspect
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NoReturn
from unittest.mock import patch

import torch

from ..._base.errors import InvalidInput, Unsupported
from ..._base.tree import flatten

Call = dict[str, Any]
"""The keyword arguments of a module. Each tensor has the rows on its first axis."""

POSITIONS = "wanted_positions"
_TEXT_BATCH, _OTHER_BATCH = 32, 8


@dataclass
class Request:
    """The calls of the model that some inputs need."""

    indices: Sequence[int]
    calls: list[Call]
    finish: Callable[[list[Any]], Sequence[Any]]
    """Turns the outputs of the calls into the results of the inputs."""


class _Reached(Exception):
    """Carries the model's arguments out of the library."""


def _stop(*args: Any, **kwargs: Any) -> NoReturn:
    raise _Reached(args, kwargs)


@contextmanager
def _forwarding(model: Any, function: Callable[..., Any], method: str = "forward") -> Iterator[None]:
    """Replaces a model's method, but not its signature, which pipelines inspect."""
    with patch.object(model, method, functools.wraps(getattr(model, method))(functools.partial(function))):
        yield


def _arguments_of(model: Any, function: Callable[[], Any], method: str = "forward") -> tuple[Any, ...]:
    try:
        with _forwarding(model, _stop, method):
            function()
    except _Reached as reached:
        return reached.args
    raise Unsupported(f"the library does not call {type(model).__name__}.{method}; pass map a module and tensors")


class _PipelineModule(torch.nn.Module):
    def __init__(self, model: Any) -> None:
        super().__init__()
        self.model = model

    def forward(self, **inputs: Any) -> Any:
        positions = inputs.pop(POSITIONS, None)
        outputs = self.model(**inputs)
        if positions is None:
            return outputs
        return {"logits": outputs["logits"][torch.arange(len(positions))[:, None], positions].flatten(1)}


class Pipeline:
    """A pipeline of transformers."""

    def __init__(self, pipeline: Any, arguments: dict[str, Any]) -> None:
        usual = _TEXT_BATCH if pipeline.model.main_input_name == "input_ids" else _OTHER_BATCH
        self.batch_size: int = arguments.pop("batch_size", pipeline._batch_size or usual)
        self.generates = getattr(pipeline, "_pipeline_calls_generate", False) and pipeline.model.can_generate()
        self.module = pipeline.model if self.generates else _PipelineModule(pipeline.model)
        self.tokenizer = pipeline.tokenizer
        self._method = "generate" if self.generates else "forward"
        self._pipeline, self._arguments = pipeline, arguments | {"batch_size": 1, "num_workers": 0}
        self._parameters = inspect.signature(pipeline.model.forward).parameters
        self._fills_masks = type(pipeline).__name__ == "FillMaskPipeline"

    def requests(self, inputs: Sequence[Any]) -> Iterator[Request]:
        for index, x in enumerate(inputs):
            yield self._request(index, x)

    def _request(self, index: int, x: Any) -> Request:
        """Preprocesses an input in a first pass, and collects the model's calls without making them."""
        pipeline = self._pipeline
        prepared: list[Any] = []
        calls: list[Call] = []

        def preprocess(*args: Any, **kwargs: Any) -> Any:
            items = pipeline.preprocess(*args, **kwargs)
            items = list(items) if isinstance(items, Iterator) else items  # Some pipelines cut an input into chunks.
            prepared.append(items)
            return _fresh(items)

        def forward(item: Any, **kwargs: Any) -> Any:
            is_last = item.get("is_last") if isinstance(item, Mapping) else None
            with patch.object(pipeline.model, "generate", self._refuse_generation, create=True):
                reached = _arguments_of(pipeline.model, lambda: pipeline.forward(item, **kwargs), self._method)
            calls.append(self._call(*reached))
            return {"is_last": is_last}

        self._run(x, preprocess=preprocess, forward=forward, postprocess=lambda *_, **__: {})
        image: Any = getattr(sys.modules.get("PIL.Image"), "Image", ())
        if isinstance(x, image):
            x = x.crop((0, 0, 1, 1))  # The second pass needs only its type, and thousands of photos may be waiting.
        return Request([index], calls, functools.partial(self._finish, x, prepared, calls))

    def _run(self, x: Any, **methods: Any) -> Any:
        pipeline = copy.copy(self._pipeline)
        vars(pipeline).update(methods)
        return pipeline(copy.copy(x) if isinstance(x, dict) else x, **self._arguments)

    def _refuse_generation(self, *_: Any, **__: Any) -> NoReturn:
        raise Unsupported(f"{type(self._pipeline).__name__} calls generate; pass its model to idlemesh.generate")

    def _call(self, args: Sequence[Any], kwargs: Call) -> Call:
        call = dict(zip(self._parameters, args)) | kwargs
        if self.generates and "inputs" in call:
            call[self._pipeline.model.main_input_name] = call.pop("inputs")
        if "use_cache" in self._parameters and not self.generates:
            call["use_cache"] = False
        if self._fills_masks:  # The logits of all positions would be megabytes for each text.
            call[POSITIONS] = (call["input_ids"][0] == self.tokenizer.mask_token_id).nonzero().T
        return call

    def _finish(self, x: Any, prepared: list[Any], calls: list[Call], outputs: list[Any]) -> list[Any]:
        """Returns an input's result from a second pass, in which the mesh's outputs stand in for the model."""
        items, answers = iter(prepared), list(zip(calls, outputs, strict=True))

        def answer(*_: Any, **__: Any) -> Any:
            if not answers:
                raise Unsupported(f"{type(self._pipeline).__name__} calls its model again with the model's results")
            call, output = answers.pop(0)
            if not self._fills_masks:
                return output
            positions = call[POSITIONS][0].cpu()
            rows = output["logits"].view(len(positions), -1)
            logits = rows.new_zeros(call["input_ids"].shape[1], rows.shape[1])
            return {"logits": logits.index_copy_(0, positions, rows)[None]}

        with _forwarding(self._pipeline.model, answer, self._method):
            return [self._run(x, preprocess=lambda *_, **__: _fresh(next(items)))]


def _fresh(items: Any) -> Any:
    """Returns a result of preprocess from which the pipeline may remove entries."""
    return map(copy.copy, items) if isinstance(items, list) else copy.copy(items)


class _EncoderModule(torch.nn.Module):
    def __init__(self, model: Any, wanted: str | None) -> None:
        super().__init__()
        self.model, self.wanted = model, wanted

    def forward(self, forward_options: Mapping[str, Any], **features: Any) -> Any:
        outputs = self.model(dict(features), **forward_options)
        names = outputs.keys() if self.wanted is None else [self.wanted]
        return {name: outputs[name] for name in names if outputs[name] is not features.get(name)}


class Encoder:
    """A SentenceTransformer or a CrossEncoder."""

    generates = False

    def __init__(self, model: Any, arguments: dict[str, Any]) -> None:
        for name in arguments.keys() & {"device", "pool"}:
            raise InvalidInput(f"the mesh chooses the devices, so leave out {name}; pass shards for several")
        encodes = hasattr(model, "encode")
        self.batch_size: int = arguments.pop("batch_size", _TEXT_BATCH)
        self.module = _EncoderModule(
            model, arguments.get("output_value", "sentence_embedding" if encodes else "scores")
        )
        self.tokenizer = getattr(model, "tokenizer", None)
        self._model = model
        options = arguments | {"batch_size": self.batch_size, "show_progress_bar": False}
        self._run = functools.partial(model.encode if encodes else model.predict, **options)

    def requests(self, inputs: Sequence[Any]) -> Iterator[Request]:
        lengths = [sum(map(len, flatten(x, lambda part: isinstance(part, str))[0])) for x in inputs]
        order = sorted(range(len(inputs)), key=lambda i: -lengths[i])
        for start in range(0, len(order), self.batch_size):
            indices = order[start : start + self.batch_size]
            run = functools.partial(self._run, [inputs[i] for i in indices])
            args, options = _arguments_of(self._model, run)
            yield Request(indices, [{**args[0], "forward_options": options}], functools.partial(self._finish, run))

    def _finish(self, run: Callable[[], Any], outputs: list[Any]) -> Any:
        with _forwarding(self._model, lambda features, **_: {**features, **outputs[0]}):
            return run()
