"""Lets transformers' generate keep its loop on the device, where the step for one token is recorded only once."""

import weakref
from collections.abc import Callable
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

from .._base.patching import wrap

if TYPE_CHECKING:
    from .._device.session import Session

GENERATION = "transformers.generation.utils"


def patch_generation(open_session: Callable[[], "Session | None"], module: Any, undo: ExitStack | None = None) -> None:
    """Tries the device's loop for greedy search and sampling. Everything before and after the loop stays as it is."""
    # generate has created these caches itself, so the script cannot look into them after the loop.
    own_caches: weakref.WeakSet[Any] = weakref.WeakSet()

    def caches_in(inputs: dict[str, Any]) -> set[Any]:
        return {x for x in inputs.values() if type(x) is module.DynamicCache}

    def prepare_cache(original: Any, model: Any, config: Any, inputs: Any, /, *args: Any, **kwargs: Any) -> Any:
        given = caches_in(inputs)
        result = original(model, config, inputs, *args, **kwargs)
        own_caches.update(caches_in(inputs) - given)
        return result

    def sample(original: Any, model: Any, /, *args: Any, **kwargs: Any) -> Any:
        session = open_session()
        if session is not None and len(args) == 1 and not own_caches.isdisjoint(caches_in(kwargs)):
            from .decoding import try_on_device

            tokens = try_on_device(session, model, args[0], kwargs)
            if tokens is not None:
                return tokens
        return original(model, *args, **kwargs)

    wrap(module.GenerationMixin, "_prepare_cache_for_generation", prepare_cache, undo)
    wrap(module.GenerationMixin, "_sample", sample, undo)
