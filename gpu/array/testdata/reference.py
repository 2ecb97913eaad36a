"""Says in plain NumPy what each operation of package array must return. It knows nothing of 32-bit types.

The operands are int64, float64 and complex128, unless the program has asked for another integer type.
"""
import itertools
import math

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

# These are the values of array.DType.
TYPES = [np.bool_, np.int32, np.float32, np.complex64, np.uint32, np.int64, np.uint64, np.float64]


def reduction(f):
    def reduce(a, *axes):
        for axis in axes:
            a.shape[axis]  # Some of NumPy's reductions accept an axis that a scalar does not have.
        return f(a, axis=axes or None)

    return reduce


def along(f):
    return lambda a, axis: reduction(lambda x, **_: f(x, axis=axis))(a, axis)


def function(f):
    """NumPy would compute a function of booleans in float16."""
    return lambda *operands: f(*(np.multiply(x, 1.0) if np.asarray(x).dtype == bool else x for x in operands))


def subscripts(index):
    items = []
    for item in index:
        items += eval(f"np.index_exp[{item}]") if isinstance(item, str) else [item]
    return tuple(items)


def assign(a, value, *index):
    a = a.copy()
    a[subscripts(index)] = value
    return a


def add_at(a, value, *index):
    sums, index = a.copy(), subscripts(index)
    np.add.at(sums, index, np.broadcast_to(value, a[index].shape).astype(a.dtype))
    return sums


def on_axis(a, axis, item, default):
    items = [default] * a.ndim
    items[axis] = item
    return tuple(items)


def correlate(images, filters, mode, centre):
    sides = filters.shape[2:]
    padding = [{"full": (n - 1, n - 1), "same": (centre(n), n - 1 - centre(n)), "valid": (0, 0)}[mode] for n in sides]
    windows = sliding_window_view(np.pad(images, [(0, 0), (0, 0), *padding]), sides, (2, 3))
    return np.einsum("nchwij,fcij->nfhw", windows, filters)


def convolve(a, f, mode):
    if a.ndim == f.ndim == 1 and a.size >= f.size and np.isfinite(f).all():
        return np.convolve(a, f, mode)
    if f.ndim == 1:
        return convolve(a[..., None, :], f[None], mode)[..., 0, :]
    images = a.reshape(math.prod(a.shape[:-2]), 1, a.shape[-2], a.shape[-1])
    result = correlate(images, f[None, None, ::-1, ::-1], mode, lambda n: n // 2)
    return result.reshape(a.shape[:-2] + result.shape[2:])


def power(a, p):
    if np.isscalar(p):
        return a**p
    # NumPy's shortcuts for one exponent, which differ at -0 and -Inf, must not depend on the layout of an array.
    return np.power(*(x.copy() for x in np.broadcast_arrays(a, p)))


def one_hot(a, n):
    if a.dtype == bool:
        raise IndexError("a mask names no positions")
    return np.eye(n)[a]


def weighted_bincount(a, weights, n):
    """Unlike np.bincount, this also takes weights that are more precise than float64."""
    counts = np.bincount(a, weights.astype(float) if weights.dtype == np.longdouble else weights, n)
    sums = np.zeros(counts.shape, np.result_type(float, weights))
    np.add.at(sums, a.astype(int), weights)
    return sums


def weighted_histogram(a, weights, edges):
    """np.histogram subtracts running sums of the weights, so a large weight would spoil the other bins."""
    np.histogram(a, edges, weights=weights * 1.0)
    is_inside = [(a >= low) & (a < high) for low, high in itertools.pairwise(edges)]
    if is_inside:
        is_inside[-1] |= a == edges[-1]
    return np.array([weights[mask].sum(dtype=np.result_type(float, weights)) for mask in is_inside])


FUNCTIONS = {
    "Sqrt": np.sqrt, "Cbrt": np.cbrt, "Exp": np.exp, "Expm1": np.expm1, "Log": np.log, "Log1p": np.log1p,
    "Log2": np.log2, "Log10": np.log10, "Sin": np.sin, "Cos": np.cos, "Tan": np.tan, "ArcSin": np.arcsin,
    "ArcCos": np.arccos, "ArcTan": np.arctan, "Sinh": np.sinh, "Cosh": np.cosh, "Tanh": np.tanh,
    "ArcSinh": np.arcsinh, "ArcCosh": np.arccosh, "ArcTanh": np.arctanh, "Erf": np.vectorize(math.erf, otypes=[float]),
    "Sigmoid": lambda x: 1 / (1 + np.exp(-1.0 * x)), "ArcTan2": np.arctan2, "Hypot": np.hypot,
}

OPERATIONS = {
    **{name: function(f) for name, f in FUNCTIONS.items()},
    "Add": np.add, "Sub": np.subtract, "Mul": np.multiply, "Div": np.divide, "FloorDiv": np.floor_divide,
    "Mod": np.mod, "Pow": power, "Minimum": np.minimum, "Maximum": np.maximum, "Clip": np.clip, "Equal": np.equal,
    "NotEqual": np.not_equal, "Less": np.less, "LessEqual": np.less_equal, "Greater": np.greater,
    "GreaterEqual": np.greater_equal, "And": np.logical_and, "Or": np.logical_or, "Not": np.logical_not,
    "BitAnd": np.bitwise_and, "BitOr": np.bitwise_or, "BitXor": np.bitwise_xor, "BitNot": np.invert,
    "ShiftLeft": np.left_shift, "ShiftRight": np.right_shift,
    "IsNaN": np.isnan, "IsInf": np.isinf, "IsFinite": np.isfinite, "Where": np.where,
    "Neg": np.negative, "Abs": np.abs, "Sign": np.sign, "Square": lambda a: a * a,
    "Floor": np.floor, "Ceil": np.ceil, "Trunc": np.trunc, "Round": lambda a: np.round(a).astype(a.dtype),
    "Real": np.real, "Imag": np.imag, "Conj": lambda a: np.conj(a).astype(a.dtype),
    "AsType": lambda a, t: a.astype(TYPES[t]), "Widen": lambda a, t: a.astype(TYPES[t]),
    "Sum": reduction(np.sum), "Prod": reduction(np.prod), "Min": reduction(np.min), "Max": reduction(np.max),
    "Any": reduction(np.any), "All": reduction(np.all), "Mean": reduction(np.mean), "Var": reduction(np.var),
    "Std": reduction(np.std), "ArgMin": along(np.argmin), "ArgMax": along(np.argmax),
    "CumSum": along(np.cumsum), "CumProd": along(np.cumprod),
    "CumMin": along(np.minimum.accumulate), "CumMax": along(np.maximum.accumulate),
    "Sort": along(np.sort), "ArgSort": along(lambda a, axis: np.argsort(a, axis, kind="stable")),
    "SearchSorted": np.searchsorted, "Bincount": lambda a, n: np.bincount(a, minlength=n),
    "WeightedBincount": weighted_bincount,
    "Histogram": lambda a, edges: np.histogram(a, edges)[0], "WeightedHistogram": weighted_histogram,
    "Reshape": lambda a, *shape: a.reshape(shape), "T": np.transpose, "Transpose": lambda a, *axes: a.transpose(*axes),
    "MoveAxis": np.moveaxis, "ExpandDims": np.expand_dims, "Squeeze": along(np.squeeze), "Flip": np.flip,
    "BroadcastTo": lambda a, *shape: np.broadcast_to(a, shape), "Roll": lambda a, axis, shift: np.roll(a, shift, axis),
    "Slice": lambda a, axis, start, end: a[on_axis(a, axis, slice(start, end), slice(None))],
    "Pad": lambda a, axis, *widths: np.pad(a, on_axis(a, axis, widths, (0, 0))),
    "Concat": lambda axis, *arrays: np.concatenate(arrays, axis),
    "Stack": lambda axis, *arrays: np.stack(arrays, axis),
    "At": lambda a, *index: a[subscripts(index)], "With": assign, "AddAt": add_at, "Nonzero": np.flatnonzero,
    "Take": lambda a, axis, positions: a[on_axis(a, axis, positions, slice(None))],
    "TakeAlong": lambda a, axis, positions: np.take_along_axis(a, positions, axis), "OneHot": one_hot,
    "MatMul": np.matmul, "Convolve": convolve,
    "Conv2D": lambda a, filters, mode: correlate(a, filters, mode, lambda n: (n - 1) // 2),
    "FFT": along(np.fft.fft), "IFFT": along(np.fft.ifft), "RFFT": along(np.fft.rfft),
    "IRFFT": lambda a, axis, n: np.fft.irfft(a, n, axis),
}

# Each of these makes an array of a file. FromSlice passes its elements through a Go slice.
SOURCES = ["Load", "LoadExact", "FromSlice"]
REFUSALS = (ValueError, IndexError, TypeError, OverflowError)


def with_default_type(x):
    """Keeps only those types that a program has asked for, and whose results differ by more than rounding."""
    x = np.asarray(x)
    x = x.astype(x.dtype.newbyteorder("="))
    if x.dtype in (np.bool_, np.int32, np.uint32, np.uint64):
        return x
    return x.astype({"f": np.float64, "c": np.complex128}.get(x.dtype.kind, np.int64))


def evaluate(name, args):
    """Returns None if NumPy refuses the step."""
    try:
        return with_default_type(np.load(*args) if name in SOURCES else OPERATIONS[name](*args))
    except REFUSALS:
        return None
