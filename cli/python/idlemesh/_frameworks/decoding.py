"""The decoding loop of generate on a session's device, with the fixed-shape steps of idlemesh.generate."""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import torch.nn.functional as F
import transformers
from torch import Tensor

from .._base.errors import Unsupported
from .._base.tree import flatten
from .._capture.environment import compiling
from .._device.repetitions import NotRepeatable, Repeater, Repetition
from .._device.session import Session
from .._device.tensor import on_host
from .._inference.generation.cache import fixed_layers, from_tree, has_only_attention, reserve, to_tree
from .._inference.generation.inputs import Inputs, Step
from .._inference.generation.request import Request, problems, request_of
from .._inference.generation.steps import Decoding, append, decode, prefill
from .user_code import UserCodeReached, has_users_methods, without_user_code

# A model whose code assumes a growing cache would give wrong tokens without an error, as GPT-Neo does. The check of
# idlemesh.generate needs the weights on the client, so a test compares each of these families instead.
FAMILIES = (
    *("gemma", "gemma2", "gemma3_text", "gpt2", "gpt_neox", "granite", "llama", "mistral", "olmo2", "opt", "phi"),
    *("phi3", "qwen2", "qwen3", "smollm3", "stablelm", "starcoder2"),
)

# The loop generates at least this many tokens before it waits to see whether all texts have ended. A long text waits
# less often, so that it overshoots its end by about the same share.
_TOKENS_PER_WAIT = 8
# The KV cache's capacity is rounded up to a multiple of this many tokens, so that prompts of several lengths share the
# decoding step's graph.
_CAPACITY_UNIT = 64
_FIRST_ROOM = 256  # The first KV cache has room for at least this many new tokens.


def try_on_device(session: Session, model: Any, prompt: Tensor, arguments: Mapping[str, Any]) -> Tensor | None:
    """Returns what transformers' loop would for these arguments, or None if that loop must run itself."""
    repeater = session.repeater_for(model) if _is_suitable(model, arguments) else None
    if repeater is None:
        return None
    arguments = {name: on_host(x) for name, x in arguments.items()}
    try:
        request = request_of(on_host(prompt), {}, **arguments)
    except Unsupported:
        return None
    # The loop may run a few steps beyond the end of the text, and those must not fail.
    config = model.config
    if request.max_length > config.max_position_embeddings or not 0 <= request.pad_token < config.vocab_size:
        return None
    try:
        loop = _Loop(repeater, model, request)
    except (UserCodeReached, Exception):  # noqa: BLE001 - If the error is the script's or the mesh's, it comes again.
        return None
    session.statistics.evaluation_calls += 1
    return loop.run().to(prompt.device)


def _is_suitable(model: Any, arguments: Mapping[str, Any]) -> bool:
    """Reports whether the fixed-shape steps can replace transformers' loop for this model and these arguments.

    User code within the model's forward pass, such as a hook, is found only later, by without_user_code.
    """
    if model.config.model_type not in FAMILIES or not arguments.get("use_cache"):
        return False
    wrapper = getattr(model.prepare_inputs_for_generation, "__self__", model)  # peft substitutes its own method.
    settings = {name: arguments.get(name) for name in ("generation_config", "streamer", "synced_gpus")}
    if any(problems(wrapper, settings)):
        return False
    methods = list(vars(transformers.GenerationMixin).keys() - {"generate"})
    stages = [*arguments["logits_processor"], *arguments["stopping_criteria"]]
    return not has_users_methods(model, methods) and not any(has_users_methods(x, ["__call__"]) for x in stages)


class _Loop:
    """One call of generate. The KV cache doubles whenever it is full, so a generous max_length costs nothing."""

    def __init__(self, repeater: Repeater, model: Any, request: Request) -> None:
        """Queues the prefill, and records the decoding step. After an error, neither has any effect."""
        self._repeater = repeater
        self._model = model
        self._request = request
        needed = Inputs(model, request, pads=True).capacity
        rounded = min(math.ceil(needed / _CAPACITY_UNIT) * _CAPACITY_UNIT, model.config.max_position_embeddings)
        self._inputs = Inputs(model, request, pads=True, least_capacity=rounded)
        width = self._inputs.prompt.tokens.shape[1]
        self._capacity = min(1 << (width + _FIRST_ROOM - 1).bit_length(), self._inputs.capacity)

        step = self._step(0)
        with repeater.dispatcher.generating(), compiling(True), without_user_code():
            state = append(request, step, *prefill(model, step, self._inputs.prompt))
        cache = from_tree(next(iter(state.carried.values())))
        if not has_only_attention(cache) or any(layer.keys is None for layer in fixed_layers(cache)):
            raise NotRepeatable("the model does not fill its KV cache")
        self._record(state)

    def run(self) -> Tensor:
        """Decodes until all rows have ended or the length is reached, and returns the tokens with the prompt.

        It looks for the end only after several tokens, because each look waits for the device.
        """
        start, count = self._request.prompt.shape[1], self._inputs.count
        done = 1  # The prefill has chosen the first token.
        while done < count:
            if start + done == self._capacity:
                self._grow()
            end = min(done + max(_TOKENS_PER_WAIT, done // _TOKENS_PER_WAIT), count, self._capacity - start)
            self._repetition.run([_data_of(self._step(number)) for number in range(done, end)])
            done = end
            if done < count and self._request.end_tokens and on_host(self._state.finished).all():
                break
        tokens = on_host(self._state.tokens)[:, : start + done]
        return self._request.trimmed(tokens)

    def _step(self, number: int) -> Step:
        step = self._inputs.step(number)
        return step._replace(mask=step.mask[:, : self._capacity])

    def _record(self, state: Decoding) -> None:
        """Adopts a state, and prepares the decoding step that will be repeated for that state's shapes."""
        self._state = state
        if self._inputs.count == 1:
            return
        first = self._step(1)
        tensors, structure = flatten(state)

        def run_step(data: list[Tensor], old: list[Tensor]) -> Sequence[Tensor]:
            position, applies, *per_token = data
            step = first._replace(position=position, applies=applies, per_token=dict(zip(first.per_token, per_token)))
            with compiling(True), without_user_code():
                new = append(self._request, step, *decode(self._model, step, structure.fill(old)))
            return flatten(new)[0]

        self._repetition = Repetition(self._repeater, run_step, _data_of(first), tensors)
        self._state = structure.fill(self._repetition.state)

    def _grow(self) -> None:
        self._capacity = min(2 * self._capacity, self._inputs.capacity)
        tokens, finished, carried = self._state
        caches = from_tree(carried)
        for cache in caches.values():
            reserve(cache, self._capacity)
        self._record(Decoding(F.pad(tokens, (0, self._capacity - tokens.shape[1])), finished, to_tree(caches)))


def _data_of(step: Step) -> list[Tensor]:
    """Returns the parts of a step that differ from token to token."""
    return [step.position, step.applies, *step.per_token.values()]
