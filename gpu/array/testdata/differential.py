"""Draws random array programs, and checks the results of package array against NumPy.

    differential.py draw DIRECTORY SEED COUNT   writes programs.json and the inputs
    differential.py check DIRECTORY             reads PROGRAM-STEP.npy or .error

Each step is checked on the operands that the package itself has computed, so rounding errors do not accumulate.
"""
import collections
import json
import pathlib
import random
import sys
import warnings

import numpy as np
from reference import BORDERS, CONSTRUCTORS, OPERATIONS, REFUSALS, SOURCES, TYPES, evaluate
from rule import COMPARISONS, is_specified, judge, with_width_of

BOOL, INT, FLOAT, COMPLEX = range(4)
BINARY = ["Add", "Sub", "Mul", "Div", "FloorDiv", "Mod", "Minimum", "Maximum", *COMPARISONS, "And", "Or", "ArcTan2",
          "Hypot"]
BITWISE = ["BitAnd", "BitOr", "BitXor"]
REDUCTIONS = ["Sum", "Prod", "Min", "Max", "Any", "All", "Mean", "Var", "Std"]
ALONG = ["ArgMin", "ArgMax", "CumSum", "CumProd", "CumMin", "CumMax", "Sort", "ArgSort", "Squeeze", "Flip", "FFT",
         "IFFT", "RFFT", "ExpandDims"]
FREQUENT = [*8 * BINARY[:4], *3 * ["At", "With", "AddAt", "Mod", "MatMul", "CumSum", "Std", "Less"]]
FILE_TYPES = [
    ["?"], ["i1", "u1", "i2", "u2", "i4", ">i4", "u4", "i8", "i8", "i8", "u8"], ["f4", ">f4", "f8", "f8"], ["c8", "c16"],
]
UNIX_TIME = 1_700_000_000
MAX_SIZE = 100_000
NARROW, WIDE = (np.float32, np.complex64), (np.float64, np.complex128)


def kind(x):
    return {"b": BOOL, "i": INT, "u": INT, "f": FLOAT, "c": COMPLEX}[np.asarray(x).dtype.kind]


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
            wanted = self.random.choices([BOOL, INT, FLOAT, COMPLEX], [2, 8, 10, 1])[0]
        x = np.array(self.numbers.normal(size=shape) * self.random.choice([1, 1, 10]))
        if wanted == BOOL:
            return np.asarray(x > 0)
        if wanted == COMPLEX:
            return np.asarray(x + 1j * self.numbers.normal(size=shape))
        special = [np.nan, np.inf, -np.inf, 0, -0.0, 1, -1, 2.5, 3e7, 1000, UNIX_TIME]
        if wanted == INT:
            x, special = self.integers(shape)
        elif self.chance(0.2):  # These are like probabilities, some of which are tiny.
            x, special = x**8, [0]
        elif self.chance(0.03):
            special = [1e300, 1e-300, 1e30, 1e-30]
        if self.chance(0.3):
            x = np.where(self.numbers.random(shape) < 0.2, self.numbers.choice(special, shape), x)
        return np.asarray(x)

    def integers(self, shape):
        """Returns an array, and values at the limits of its range."""
        if self.chance(0.15):
            return UNIX_TIME + self.numbers.integers(0, self.random.choice([60, 86400, 10**8]), shape), [UNIX_TIME]
        limit = 2 ** self.random.choice([2, 2, 8, 12, 16, 23, 24, 25, 31, 40, 53, 63])
        return self.numbers.integers(-limit, limit, shape), [0, -1, 1, -limit, limit - 1]

    def saved(self, x):
        """Adds a step that loads x in some type, and returns its value."""
        path = f"{self.prefix}-input{len(self.steps)}.npy"
        dtype = self.random.choice(FILE_TYPES[kind(x)])
        if kind(x) == INT and np.abs(x).max(initial=0) <= MAX_SIZE and (x.astype(dtype) != x).any():
            dtype = "i8"  # This may be an array of positions.
        source = "FromSlice" if dtype in ("i8", "f8") and self.chance(0.4) else "Load"
        np.save(path, x.astype(dtype, order=self.random.choice("C" if source == "FromSlice" else "CCF")))
        self.steps.append([source, path])
        return evaluate("Load", [path])

    def operand(self, shape, wanted=None):
        """Returns a number or an array that, as a rule, broadcasts to the shape."""
        if self.chance(0.3):
            integers = [0, 1, -1, 2, 7, -3, 1000, 70001, 2**31 - 1]
            floats = [0.5, -1.25, 0.1, UNIX_TIME + 30.5]
            return self.random.choice({BOOL: [True], INT: integers}.get(wanted, integers + 3 * floats))
        known = [x for x in self.values if x is not None and x.shape == tuple(shape) and wanted in (None, kind(x))]
        if known and self.chance(0.6):
            return self.random.choice(known)
        shape = [1 if self.chance(0.25) else n for n in shape]
        return self.array(shape[self.random.choice([0, 0, 1, 2]):], wanted)

    def positions(self, n, shape):
        """Returns positions of an axis. Some arrays have one that is out of range, and some repeat a few."""
        x = np.array(self.numbers.integers(-n, max(n, 1), shape))
        if x.size > 1 and self.chance(0.3):
            x = self.numbers.choice(x.ravel()[:2], shape)
        if x.size and self.chance(0.04):
            x.flat[self.random.randrange(x.size)] = self.random.choice([n, -n - 1, 2**24 + 1, -2**31])
        return x

    def index(self, a):
        index, shape, axis = [], self.random.choice([(), (1,), (6,), (40,), (2, 3), (3000,)]), 0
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
        mode = r.choice(["full", "same", "valid", r.choice(BORDERS)])
        if name in BINARY:
            return [a, self.array(self.shape()[:2]) if a.size < 100 and self.chance(0.1) else self.operand(shape)]
        if name in BITWISE:
            return [a, self.operand(shape, r.choice([INT, INT, INT, BOOL]))]
        if "Bincount" in name or "Histogram" in name:
            return self.binning_arguments(name, a)
        if name == "SearchSorted":
            return [np.sort(self.array([r.choice([0, 1, 2, 7, 8, 300])], r.choice([kind(a), None]))), a,
                    r.choice(["left", "right"])]
        if name == "OneHot" and self.chance(0.7):
            return [self.positions(8, shape), 8]
        if name in REDUCTIONS:
            return [a, *(i - r.choice([0, a.ndim]) for i in r.sample(range(a.ndim), r.randint(0, a.ndim)))]
        if name in ALONG:
            return [a, axis]
        if name in ("With", "AddAt"):
            index = self.index(a)
            selected = OPERATIONS["At"](a, *index).shape
            if np.prod(selected) > MAX_SIZE:
                raise ValueError("the selection is too large")
            return [a, self.operand(selected, kind(a) if self.chance(0.9) else None), *index]
        if name in ("Concat", "Stack"):
            return [axis, a, *(r.choice([a, self.array(shape)]) for _ in range(r.randint(0, 2)))]
        whole = np.array(self.numbers.integers(-9, 9, shape))
        shifts = [0, 1, 5, 16, 31, 32, 70, whole, np.asarray(4 * abs(whole))]
        exponents = [0, 1, 2, 3, 7, 0.5, 1.5, -1.5, -0.5, 0.3, self.array(shape, FLOAT), np.asarray(abs(whole))]
        exponents += [-1, -2, whole]
        others = {
            "ShiftLeft": lambda: [r.choice(shifts)], "ShiftRight": lambda: [r.choice(shifts)],
            "TopK": lambda: [axis, r.choice([0, 1, 3, n])],
            "Pow": lambda: [r.choice(exponents)], "Clip": lambda: r.choice([[-2, 3], [-0.5, 1.5]]),
            "Where": lambda: [self.operand(shape), self.operand(shape)], "AsType": lambda: [r.randrange(len(TYPES))],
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

    def binning_arguments(self, name, a):
        if "Histogram" in name:
            candidates = np.concatenate([a.ravel()[:5], self.array([self.random.choice([2, 9, 300])], kind(a))])
            args = [a, np.sort(candidates) if self.chance(0.95) else candidates]
        else:
            bins = self.positions(self.random.choice([2, 16, 1000]), [self.random.choice([0, 5, 300, 50_000])])
            args = [self.random.choices([abs(bins), bins, a], [8, 1, 1])[0], self.random.choice([0, 16, 1000])]
        if "Weighted" in name:
            weights = self.array(args[0].shape)
            args.insert(1, weights if self.chance(0.7) else np.full(weights.shape, 20.3))
        return args

    def extend(self):
        name = self.random.choice([*OPERATIONS, *FREQUENT])
        known = [x for x in self.values if x is not None]
        try:
            a = known[-1] if self.chance(0.65) else self.random.choice(known)
            if name in BINARY and a.ndim and self.chance(0.15):
                self.meet_constructor(name, a)
                return
            args = self.arguments(name, a)
        except REFUSALS:
            return
        if not is_specified(name, args):
            return
        result = evaluate(name, args)
        if result is None or result.size <= MAX_SIZE:
            self.steps.append([name, *map(self.encode, args)])
            self.values.append(result)

    def meet_constructor(self, name, a):
        n = a.shape[-1]
        source, *args = self.random.choice([["Arange", n], ["Linspace", 0.1, 7, n], ["Ones", n], ["Full", 0.1, n]])
        operands = [self.encode(a), [len(self.steps)]]
        self.steps += [[source, *args], [name, *self.random.sample(operands, 2)]]
        self.values += [None, None]

    def encode(self, x):
        if not isinstance(x, np.ndarray):
            return x
        if not any(x is known for known in self.values):
            self.values.append(self.saved(x))
            return [len(self.values) - 1]
        return [[x is known for known in self.values].index(True)]


def is_untyped(name, result, typed_operands):
    """Reports whether a result is in float32 although neither the program nor its data has named that type."""
    if isinstance(result, str) or result.dtype not in NARROW or name in ("Load", "FromSlice", "AsType"):
        return False
    return not any(x.dtype in NARROW for x in typed_operands)


def check_program(directory, p, steps):
    """Yields each step's name and verdict, and a description if it breaks the rule."""
    results, untyped = [], set()
    for i, (name, *encoded) in enumerate(steps):
        error = directory / f"{p}-{i}.error"
        have = error.read_text() if error.exists() else np.load(error.with_suffix(".npy"))
        results.append(have)
        used = [x[0] for x in encoded if isinstance(x, list)]
        if any(isinstance(results[j], str) for j in used):
            yield name, "after a failure", None
            continue
        if is_untyped(name, have, [results[j] for j in used if j not in untyped]):
            untyped.add(i)
        operands = {j: results[j] for j in used}
        if not isinstance(have, str) and have.dtype in WIDE:  # The package has computed these again in float64.
            again = {j: directory / f"{p}-{j}.wide.npy" for j in untyped.intersection(used)}
            operands |= {j: np.load(path) for j, path in again.items() if path.exists()}
        if i - 1 in used and (source := steps[i - 1])[0] in CONSTRUCTORS:
            operands[i - 1] = with_width_of(evaluate(source[0], source[1:]), results[min(used)])
        args = [operands[x[0]] if isinstance(x, list) else x for x in encoded]
        if not is_specified(name, args):
            yield name, "not specified", None
            continue
        verdict, details = judge(name, args, have)
        if details is not None:
            shown = [f"{x.dtype}{x.shape}" if isinstance(x, np.ndarray) else x for x in args]
            details = f"program {p}, step {i}: {name}{shown}: {verdict}: {details}"
        yield name, verdict, details


def check(directory):
    verdicts, faults = collections.Counter(), collections.defaultdict(collections.Counter)
    for p, steps in enumerate(json.loads((directory / "programs.json").read_text())):
        for name, verdict, details in check_program(directory, p, steps):
            verdicts["loaded" if name in SOURCES and verdict == "right" else verdict] += 1
            if details:
                faults[verdict][name] += 1
                print(details)
    for verdict, count in verdicts.most_common():
        print(f"{count:6} {verdict}", dict(faults[verdict]) if verdict in faults else "")
    return not faults


def main(command, directory, seed=0, count=0):
    warnings.simplefilter("ignore")
    directory = pathlib.Path(directory)
    if command == "check":
        sys.exit(not check(directory))
    programs = [Program(directory / str(p), int(seed) << 32 | p).steps for p in range(int(count))]
    (directory / "programs.json").write_text(json.dumps(programs))


main(*sys.argv[1:])
