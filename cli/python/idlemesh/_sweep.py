"""Trains one model for each of several configurations."""

import inspect
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import Any

from ._errors import Error, InvalidInput
from ._train import Run, prepared, train


def sweep(
    setup: Callable[..., Mapping[str, Any]], configurations: Iterable[Mapping[str, Any]], **shared: Any
) -> list[Run]:
    """Submits one run for each configuration, and returns the runs in that order. They train at the same time.

    setup(**configuration) returns arguments of train, among them a model and an optimizer of the run's own. The shared
    arguments are the defaults. Each configuration starts from the same state of PyTorch's generator, so that initial
    weights, shuffling and dropout do not blur the comparison.

    All runs are traced before the first is submitted. If a submission fails, the earlier ones are cancelled.
    """
    import torch

    generator_state, trained, pending, runs = torch.get_rng_state(), set[torch.Tensor](), [], []
    with ExitStack() as stack:
        for configuration in configurations:
            torch.set_rng_state(generator_state)
            arguments = _arguments(setup(**configuration), shared)
            own = {p for group in arguments["optimizer"].param_groups for p in group["params"] if p.requires_grad}
            if own & trained:
                raise InvalidInput("two runs would train the same parameters; make setup create or copy the model")
            trained |= own
            pending.append((configuration, stack.enter_context(prepared(**arguments))))
        try:
            for configuration, submit in pending:
                runs.append(submit(configuration))
        except BaseException:
            for run in runs:
                with suppress(Error):
                    run.cancel()
            raise
    return runs


def _arguments(own: Mapping[str, Any], shared: Mapping[str, Any]) -> dict[str, Any]:
    try:
        bound = inspect.signature(train).bind(**{**shared, **own})
    except TypeError as e:
        raise InvalidInput(f"setup must return a dict of the arguments of train that are not shared: {e}") from None
    bound.apply_defaults()
    return bound.arguments
