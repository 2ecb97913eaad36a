"""Generates text for a stream of batches."""

import functools
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from .._base.errors import InvalidInput
from .._base.options import JobOptions
from .._base.versions import check_torch
from .._format.precision import Precision
from .map import ModelFactory, Results

if TYPE_CHECKING:
    import torch


def generate(
    model: "torch.nn.Module",
    batches: Iterable[Any],
    *,
    shards: int = 1,
    seed: int | None = None,
    progress: bool = True,
    precision: Precision = "float32",
    compare: bool = True,
    trace_every_step: bool = False,
    **arguments: Any,
) -> Results:
    """Yields what model.generate returns for each batch, in order.

    The decoding loop and the KV cache stay on the device, which stops once every row of a batch has ended. Batches
    become jobs as they do in map.

    Args:
        model: A decoder or an encoder-decoder of transformers, with or without LoRA. Call eval() first.
        batches: Each is a tensor or a mapping of generate's arguments, such as the result of a tokenizer.
        shards: The number of providers that share each job.
        seed: Decides the sampled tokens. By default, it is drawn from PyTorch's generator.
        progress: Whether to show progress on standard error.
        precision: As in map.
        compare: Whether to compare three steps with the model's own loop before the upload. That finds the models
            which a KV cache of a fixed length does not suit.
        trace_every_step: Trace the model and read its weights for every batch, as in map.
        **arguments: Those of model.generate, such as max_new_tokens, and the flags in JobOptions.

    Returns:
        An iterator that submits nothing before the first result is requested. Its quote is for the longest texts.

    Raises:
        InvalidInput: An argument or a batch is wrong.
        Unsupported: The model or an argument, such as num_beams, needs something that the mesh lacks. The iterator
            raises this before it submits the batch.
        JobFailed: A batch has failed, or a job was cancelled.

    Example:
        >>> for tokens in idlemesh.generate(model, batches, max_new_tokens=200, shards=8, max_total=1):
        ...     print(tokenizer.batch_decode(tokens, skip_special_tokens=True))
    """
    check_torch()
    import torch

    from .generation.mapping import TracedGeneration

    if shards < 1:
        raise InvalidInput(f"shards must be at least 1, not {shards}")
    if isinstance(batches, torch.Tensor) or hasattr(batches, "keys"):
        raise InvalidInput("expected an iterable of batches; put a single batch in a list")
    options = {name: arguments.pop(name) for name in JobOptions.__annotations__ if name in arguments}
    generator = torch.Generator().manual_seed(int(torch.randint(2**62, ())) if seed is None else seed)
    factory = ModelFactory(functools.partial(TracedGeneration, model, arguments, generator))
    return Results(factory, batches, shards, progress, options, compare, precision, trace_every_step)
