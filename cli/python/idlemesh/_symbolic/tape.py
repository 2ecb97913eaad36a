"""The operations that one path through a step applies to the Python values which differ between steps.

A tape is straight-line code. Each test that the step has made on such a value is a guard, and the tape holds for every
step in which all its guards have the same outcome.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._base.source import Location

Inputs = Mapping[Hashable, Any]
"""The values that a step starts with, by their names."""


@dataclass(frozen=True)
class Literal:
    """Is the function of an instruction that gives a constant. Unlike in Python, 1 differs from 1.0."""

    identity: Hashable
    value: Any = field(compare=False)

    def __call__(self) -> Any:
        return self.value


class Instruction(NamedTuple):
    """A call on the results of earlier instructions. The index of an instruction is the register of its result."""

    function: Callable[..., Any]
    arguments: tuple[int, ...]
    kind: type
    """The type that the result must have, unless it is a literal."""
    stage: int | None = None
    """The number of the optimizers' and schedulers' steps before it, if it depends on their settings or changes them."""


class Mismatch(Exception):
    """A tape does not hold for a step."""

    def __init__(self, register: int) -> None:
        self.register = register


def require(value: Any, expected: Any) -> None:
    """Is the function of a guard."""
    if value != expected and repr(value) != repr(expected):  # NaN differs from itself.
        raise ValueError


def given() -> None:
    """Is the function of an instruction whose result an evaluation gets from its caller."""


INPUTS = 0  # the register with the inputs


class Outputs(NamedTuple):
    """The registers that a step's results come from."""

    scalars: tuple[tuple[int, int], ...]
    """Pairs of an index into Recording.scalars and a register."""
    constants: tuple[tuple[int, int], ...]
    """Pairs of an index into Recording.constants and a register."""
    values: tuple[tuple[Any, int], ...]
    """Pairs of a path in the user's objects and a register."""
    steps: tuple[Any, ...]
    """The path of the optimizer or the scheduler whose step ends each stage but the last."""
    arguments: tuple[tuple[int, int], ...]
    """Pairs of a scheduler's stage and the register with the arguments of its step."""


class Tape:
    """Instructions, divided into those that decide whether the tape holds and those that compute its outputs.

    The integers that only the latter use are parameters, so that steps with other lengths of the batch share the tape.
    """

    def __init__(self, instructions: Sequence[Instruction], locations: Sequence[Location], outputs: Outputs) -> None:
        deciding = _deciding(instructions)
        computing = [register for register in range(1, len(instructions)) if register not in deciding]
        self.parameters = [register for register in computing if _is_integer(instructions[register])]
        self.instructions = list(instructions)
        for register in self.parameters:
            self.instructions[register] = Instruction(given, (), int)
        self.locations, self.outputs = locations, outputs
        self.code: Hashable = tuple(self.instructions), outputs
        """Equal for tapes that do the same."""
        self.computing = [register for register in computing if self.instructions[register].function is not given]
        self.stages: dict[int | None, list[int]] = {}
        """The deciding instructions of each stage."""
        for register in sorted(deciding - {INPUTS}):
            self.stages.setdefault(instructions[register].stage, []).append(register)

    def first_difference(self, other: "Tape") -> Location:
        pairs = zip(self.instructions, other.instructions, other.locations)
        return next((location for mine, theirs, location in pairs if mine != theirs), other.locations[-1])


def _is_integer(instruction: Instruction) -> bool:
    return isinstance(instruction.function, Literal) and instruction.kind is int


def _deciding(instructions: Sequence[Instruction]) -> set[int]:
    """Returns the guards, the reads of inputs, the uses of settings, and everything that those are computed from."""
    found: set[int] = set()
    for register, (function, arguments, _, stage) in reversed(list(enumerate(instructions))):
        if register in found or function is require or stage is not None or INPUTS in arguments:
            found.update((register, *arguments))
    return found


class Evaluation(NamedTuple):
    """A tape's run for one step. The methods that run instructions may raise Mismatch."""

    tape: Tape
    registers: list[Any]

    @staticmethod
    def start(tape: Tape, inputs: Inputs) -> "Evaluation":
        """Runs the deciding instructions that need no settings."""
        evaluation = Evaluation(tape, [None] * len(tape.instructions))
        evaluation.registers[INPUTS] = inputs
        evaluation._run(tape.stages.get(None, ()))
        return evaluation

    def advance(self, stage: int) -> tuple[Any, ...]:
        """Runs what precedes a step of an optimizer or a scheduler, and returns the arguments of that step."""
        self._run(self.tape.stages.get(stage, ()))
        return next((self.registers[register] for own, register in self.tape.outputs.arguments if own == stage), ())

    def finish(self, parameters: Sequence[int]) -> None:
        """Computes the outputs, once all stages have run."""
        for register, value in zip(self.tape.parameters, parameters, strict=True):
            self.registers[register] = value
        self._run(self.tape.computing)

    def scalars(self) -> dict[int, Any]:
        return {index: self.registers[register] for index, register in self.tape.outputs.scalars}

    def constants(self) -> dict[int, Any]:
        return {index: self.registers[register] for index, register in self.tape.outputs.constants}

    def values(self) -> dict[Any, Any]:
        return {path: self.registers[register] for path, register in self.tape.outputs.values}

    def _run(self, which: Sequence[int]) -> None:
        registers = self.registers
        for register in which:
            function, arguments, kind, _ = self.tape.instructions[register]
            try:
                registers[register] = function(*map(registers.__getitem__, arguments))
            except Exception:  # noqa: BLE001  # The user's own code then takes the step, and raises the error.
                raise Mismatch(register) from None
            if arguments and type(registers[register]) is not kind:
                raise Mismatch(register)
