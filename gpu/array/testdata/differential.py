"""Draws random array programs, and checks the results of package array against NumPy.

    differential.py draw DIRECTORY SEED COUNT   writes programs.json and the inputs
    differential.py check DIRECTORY             reads PROGRAM-STEP.npy, or PROGRAM-STEP.error

Each step is checked on the operands that the package itself has computed, so rounding errors do not accumulate.
"""
import collections
import json
import pathlib
import random
import sys
import warnings

import numpy as np
from reference import BOOL, COMPLEX, FLOAT, INT, OPERATIONS, kind, narrow, tolerance

BINARY = ["Add", "Sub", "Mul", "Div", "Minimum", "Maximum", "Equal", "NotEqual", "Less", "LessEqual", "Greater",
          "GreaterEqual", "And", "Or"]
REDUCTIONS = ["Sum", "Prod", "Min", "Max", "Any", "All", "Mean", "Var", "Std"]
ALONG = ["ArgMin", "ArgMax", "CumSum", "CumProd", "Sort", "ArgSort", "Squeeze", "Flip", "FFT", "IFFT", "RFFT",
         "ExpandDims"]
ONLY_REAL = ["Minimum", "Maximum", "Clip", "Less", "LessEqual", "Greater", "GreaterEqual", "Sign", "Floor", "Ceil",
             "Round", "Sqrt", "Log", "Sin", "Cos", "Tanh", "Sigmoid", "Erf", "Min", "Max", "ArgMin", "ArgMax", "Sort",
             "ArgSort", "RFFT", "Pow", "AsType"]
# Whether these overflow on the way depends on the order of their terms.
REORDERED = ["Sum", "Mean", "Var", "Std", "CumSum", "MatMul", "Convolve", "Conv2D", "FFT", "IFFT", "RFFT", "IRFFT"]
FILE_TYPES = [["?"], ["i4", "i8", ">i4"], ["f4", "f4", "f4", ">f4"], ["c8"]]
REFUSALS = (ValueError, IndexError, TypeError)
MAX_SIZE = 100_000


class Program:
    def __init__(self, prefix, seed):
        self.prefix = prefix
        self.random = random.Random(seed)
        self.numbers = np.random.default_rng(seed)
        self.values = []
        self.steps = []
        self.values.append(self.saved(self.array(self.shape())))
        for _ in range(self.random.randint(4, 20)):
            self.extend()

    def chance(self, p):
        return self.random.random() < p

    def shape(self):
        shape = self.random.choices([0, 1, 2, 3, 4, 5, 8, 17, 33], [1, 4, 5, 5, 4, 4, 3, 3, 2],
                                    k=self.random.choice([0, 1, 1, 2, 2, 2, 3, 3, 4, 5]))
        if 0 < len(shape) < 4 and self.chance(0.25):
            shape[self.random.randrange(len(shape))] = self.random.choice([131, 300, 1024, 2310, 4099, 9000, 20480])
        return shape if np.prod(shape) <= MAX_SIZE else self.shape()

    def array(self, shape, wanted=None):
        if wanted is None:
            wanted = self.random.choices([BOOL, INT, FLOAT, COMPLEX], [2, 6, 11, 1])[0]
        x = np.array(self.numbers.normal(size=shape) * self.random.choice([1, 1, 10]))
        if wanted == BOOL:
            return np.asarray(x > 0)
        if wanted == COMPLEX:
            return narrow(x + 1j * self.numbers.normal(size=shape))
        special = [np.nan, np.inf, -np.inf, 0, -0.0, 1, -1, 2.5, 3e7]
        if wanted == INT:
            limit = 2 ** self.random.choice([2, 2, 8, 12, 23, 24, 25, 31])
            x, special = np.array(self.numbers.integers(-limit, limit, shape)), [0, -1, 1, -limit, limit - 1]
        if self.chance(0.3):
            x = np.where(self.numbers.random(shape) < 0.2, self.numbers.choice(special, shape), x)
        return narrow(x)

    def saved(self, x):
        path = f"{self.prefix}-input{len(self.steps)}.npy"
        np.save(path, x.astype(self.random.choice(FILE_TYPES[kind(x)]), order=self.random.choice("CCF")))
        self.steps.append(["Load", path])
        return x

    def operand(self, shape, wanted=None):
        """Returns a number or an array that, as a rule, broadcasts to the shape."""
        if self.chance(0.3):
            integers = [0, 1, -1, 2, 7, -3, 1000, 70001, 2**31 - 1]
            floats = [0.5, -1.25, 0.1]
            return self.random.choice({BOOL: [True], INT: integers}.get(wanted, integers + 3 * floats))
        known = [x for x in self.values if x is not None and x.shape == tuple(shape) and wanted in (None, kind(x))]
        if known and self.chance(0.6):
            return self.random.choice(known)
        shape = [1 if self.chance(0.25) else n for n in shape]
        return self.array(shape[self.random.choice([0, 0, 1, 2]):], wanted)

    def positions(self, n, shape):
        beyond = self.chance(0.03)
        return narrow(self.numbers.integers(-n, max(n, 1) + beyond, shape))

    def index(self, a):
        index, shape, axis = [], self.random.choice([(), (1,), (6,), (40,), (2, 3)]), 0
        while axis < a.ndim and (not index or self.chance(0.85)):
            n = a.shape[axis]
            form = self.random.choice(["slice", "slice", "slice", "integer", "None", "...", "positions", "mask"])
            used = 1
            if form == "slice":
                ends = [self.random.choice(["", self.random.randint(-n - 1, n + 1)]) for _ in range(2)]
                index.append(f"{ends[0]}:{ends[1]}:{self.random.choice(['', '', '', 2, 3, -1, -2])}")
            elif form == "integer":
                index.append(int(self.positions(n, ())))
            elif form == "positions":
                index.append(self.positions(n, shape))
            elif form == "mask":
                used = self.random.randint(1, a.ndim - axis)
                index.append(self.array(a.shape[axis:axis + used], BOOL))
            else:
                used = self.random.randint(0, 1) if form == "..." else 0
                index.append(form)
            axis += used
        return index

    def arguments(self, name, a):
        r, shape = self.random, list(a.shape)
        axis = r.randint(-a.ndim, max(a.ndim - 1, 0) + self.chance(0.05))
        n = shape[axis] if axis < a.ndim else 1
        mode = r.choice(["full", "same", "valid"])
        if name in BINARY:
            return [a, self.array(self.shape()[:2]) if a.size < 100 and self.chance(0.1) else self.operand(shape)]
        if name in REDUCTIONS:
            return [a, *(i - r.choice([0, a.ndim]) for i in r.sample(range(a.ndim), r.randint(0, a.ndim)))]
        if name in ALONG:
            return [a, axis]
        if name in ("With", "AddAt"):
            index = self.index(a)
            return [a, self.operand(OPERATIONS["At"](a, *index).shape, kind(a)), *index]
        if name in ("Concat", "Stack"):
            return [axis, a, *(r.choice([a, self.array(shape)]) for _ in range(r.randint(0, 2)))]
        whole = self.positions(9, shape)
        exponents = [0, 1, 2, 3, 7, 0.5, 1.5, -1.5, -0.5, 0.3, self.array(shape, FLOAT), narrow(abs(whole))]
        exponents += [-1, -2, whole]
        others = {
            "FloorDiv": lambda: [self.operand(shape, INT)], "Mod": lambda: [self.operand(shape, INT)],
            "Pow": lambda: [r.choice(exponents)], "Clip": lambda: r.choice([[-2, 3], [-0.5, 1.5]]),
            "Where": lambda: [self.operand(shape), self.operand(shape)], "AsType": lambda: [r.randint(BOOL, COMPLEX)],
            "Reshape": lambda: r.choice([[-1], shape[::-1], [2, -1], [-1, n], [*shape, 1]]),
            "Transpose": lambda: r.sample(range(a.ndim), a.ndim), "MoveAxis": lambda: [axis, r.choice([0, -1])],
            "BroadcastTo": lambda: [r.choice([1, 3, 20]), *(r.choice([1, 4]) if d == 1 else d for d in shape)],
            "Roll": lambda: [axis, r.randint(-40, 40)], "Pad": lambda: [axis, r.randint(0, 3), r.randint(0, 3)],
            "Slice": lambda: [axis, r.randint(-n - 1, n // 2), r.choice([-1, n + 3, r.randint(-n, n)])],
            "At": lambda: self.index(a), "Take": lambda: [axis, self.positions(n, r.choice([(), (0,), (7,), (2, 3)]))],
            "TakeAlong": lambda: [axis, self.positions(n, shape)], "OneHot": lambda: [r.choice([0, 3, 8])],
            "MatMul": lambda: [self.array(r.choice([shape[-1:], [*shape[-1:], 3], [*shape[:-2], *shape[-1:], 20]]))],
            "Convolve": lambda: [self.array(r.choice([[1], [4], [9], [3, 3], [2, 5]])), mode],
            "Conv2D": lambda: [self.array([3, shape[-3], r.randint(1, 3), r.randint(1, 4)]), mode],
            "IRFFT": lambda: [axis, r.choice([2 * n - 2, 2 * n - 1, n, 2 * n + 6])],
        }
        return [a, *others.get(name, list)()]

    def extend(self):
        name = self.random.choice([*OPERATIONS, *8 * BINARY[:4], *3 * ["At", "With", "AddAt", "Mod", "MatMul"]])
        known = [x for x in self.values if x is not None]
        try:
            args = self.arguments(name, known[-1] if self.chance(0.65) else self.random.choice(known))
        except REFUSALS:
            return
        if not is_specified(name, args):
            return
        result = evaluate(name, args)
        if result is None or result.size <= MAX_SIZE:
            self.steps.append([name, *map(self.encode, args)])
            self.values.append(result)

    def encode(self, x):
        if not isinstance(x, np.ndarray):
            return x
        if not any(x is known for known in self.values):
            self.values.append(self.saved(x))
        return [[x is known for known in self.values].index(True)]


def is_specified(name, args):
    """Reports false for what the package refuses by design, and where NumPy's own result is an accident."""
    arrays = [x for x in args if isinstance(x, np.ndarray)]
    highest = max(map(kind, arrays))
    sizes = np.abs(np.concatenate([x.ravel() for x in arrays]).astype(complex))
    finite = sizes[np.isfinite(sizes) & (sizes > 0)]
    is_moderate = ((finite > 1e-12) & (finite < 1e12)).all()
    if name in ONLY_REAL and highest == COMPLEX or name in ("FloorDiv", "Mod") and highest > INT:
        return False
    if name in ("Convolve", "Conv2D", "IRFFT") and arrays[0].size == 0:
        return False
    if name in ("Prod", "CumProd") and highest > INT and np.abs(np.log2(finite)).sum() > 120:
        return False
    if highest == COMPLEX and (name == "Exp" and (sizes > 80).any() or name == "Div" and not np.all(args[1])):
        return False
    if highest == COMPLEX or "FFT" in name:  # Libraries differ in which part of a complex result an infinity spoils.
        return is_moderate and np.isfinite(sizes).all()
    return is_moderate or name not in REORDERED


def evaluate(name, args):
    """Returns None if NumPy refuses the step."""
    try:
        return narrow(np.load(*args) if name == "Load" else OPERATIONS[name](*args))
    except REFUSALS:
        return None


def objection(name, args, have):
    want = evaluate(name, args)
    if isinstance(have, str):
        # NumPy checks no positions if it selects nothing.
        is_unchecked = "out of range for an axis" in have and want is not None and want.size == 0
        return None if want is None or is_unchecked else f"refused: {have}"
    if want is None:
        return "NumPy refuses this"
    if (have.shape, have.dtype) != (want.shape, want.dtype):
        return f"{have.dtype}{have.shape}, want {want.dtype}{want.shape}"
    right = have == want
    if kind(want) > INT:
        allowed = tolerance(name, args, want)
        allowed = np.where(allowed > 0, allowed + np.finfo(np.float32).tiny, 0)
        right = right | np.isnan(have) & np.isnan(want) | np.isfinite(want) & (np.abs(have - want) <= allowed)
    return None if right.all() else f"{have[~right][:4]}, want {want[~right][:4]}"


def check(directory):
    counts = collections.Counter(wrong=0)
    for p, steps in enumerate(json.loads((directory / "programs.json").read_text())):
        values = []
        for i, (name, *encoded) in enumerate(steps):
            error = directory / f"{p}-{i}.error"
            have = error.read_text() if error.exists() else np.load(error.with_suffix(".npy"))
            values.append(have)
            args = [values[x[0]] if isinstance(x, list) else x for x in encoded]
            has_failed_operand = any(isinstance(x, list) and isinstance(values[x[0]], str) for x in encoded)
            if has_failed_operand or name != "Load" and not is_specified(name, args):
                counts["not compared"] += 1
                continue
            counts["steps"] += 1
            if isinstance(have, str):
                counts["refused"] += 1
            else:
                counts.update({"empty": int(have.size == 0), "with NaN": int(np.isnan(have).any())})
            if text := objection(name, args, have):
                counts["wrong"] += 1
                operands = [f"{x.dtype}{x.shape}" if isinstance(x, np.ndarray) else x for x in args]
                print(f"program {p}, step {i}: {name}{operands}: {text}")
    print(dict(counts))
    return counts["wrong"] == 0


def main(command, directory, seed=0, count=0):
    warnings.simplefilter("ignore")
    directory = pathlib.Path(directory)
    if command == "check":
        sys.exit(not check(directory))
    programs = [Program(directory / str(p), int(seed) << 32 | p).steps for p in range(int(count))]
    (directory / "programs.json").write_text(json.dumps(programs))


main(*sys.argv[1:])
