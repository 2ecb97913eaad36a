"""Trains one model for each of several configurations."""

import inspect
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import Any

from .._base.errors import Error, InvalidInput
from .._base.versions import check_torch
from .run import Run
from .train import Training, train


def sweep(
    setup: Callable[..., Mapping[str, Any]], configurations: Iterable[Mapping[str, Any]], **shared: Any
) -> list[Run]:
    """Submits one run of train for each configuration. They train at the same time.

    Each configuration starts from the same state of PyTorch's generator, so that initial weights, shuffling and dropout
    do not blur the comparison. All runs are traced before the first is submitted. If a submission fails, the earlier
    ones are cancelled.

    Args:
        setup: A function that takes a configuration as keywords, and returns arguments of train. Among them are a
            model and an optimizer of the run's own.
        configurations: The configurations, which also become the labels of their jobs.
        **shared: The arguments of train that setup does not return.

    Returns:
        The runs, in the order of the configurations.

    Raises:
        InvalidInput: Two runs would train the same parameters. The errors of train are raised too.
    """
    check_torch()
    import torch

    from .start import prepared, start_prepared

    generator_state, trained, pending, runs = torch.get_rng_state(), set[torch.Tensor](), [], []
    with ExitStack() as stack:
        for configuration in configurations:
            torch.set_rng_state(generator_state)
            training = _training(setup(**configuration), shared)
            loop = training.loop()
            if loop.stream:
                raise InvalidInput("the runs of a sweep cannot be streamed; call train for each of them instead")
            if not trained.isdisjoint(training.trained):
                raise InvalidInput("two runs would train the same parameters; make setup create or copy the model")
            trained.update(training.trained)
            run = Run("", training.model, training.optimizer)
            pending.append((stack.enter_context(prepared(loop)), run, configuration))
        try:
            for ready, run, configuration in pending:
                runs.append(start_prepared(ready, run, configuration))
        except BaseException:
            for run in runs:
                with suppress(Error):
                    run.cancel()
                if run._restore_schedule is not None:
                    run._restore_schedule()
            raise
    return runs


def _training(own: Mapping[str, Any], shared: Mapping[str, Any]) -> Training:
    try:
        bound = inspect.signature(train).bind(**{**shared, **own})
    except TypeError as e:
        raise InvalidInput(f"setup must return a dict of the arguments of train that are not shared: {e}") from None
    bound.apply_defaults()
    return Training(**bound.arguments)
