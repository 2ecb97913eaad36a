"""Says in plain NumPy what each operation of package array must return."""
import itertools
import math

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

# These are the values of array.DType.
TYPES = [np.bool_, np.int32, np.float32, np.complex64, np.uint32, np.int64, np.uint64, np.float64, np.int8, np.uint8,
         np.int16, np.uint16, np.complex128]
BORDERS = ["edge", "reflect", "symmetric", "wrap"]


def reduction(f):
    def reduce(a, *axes):
        for axis in axes:
            a.shape[axis]  # Some of NumPy's reductions accept an axis that a scalar does not have.
        return f(a, axis=axes or None)

    return reduce


def along(f):
    return lambda a, axis: reduction(lambda x, **_: f(x, axis=axis))(a, axis)


def function(f):
    """The package has no float16, so it computes in float32 where NumPy would use that."""
    def apply(*operands):
        dtype = np.result_type(f(*operands), np.float32)
        return f(*(x.astype(dtype) if isinstance(x, np.ndarray) else x for x in operands))

    return apply


def erf(x):
    return np.vectorize(math.erf, otypes=[float])(x).astype(np.sqrt(x).dtype)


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
    np.add.at(sums, index, np.broadcast_to(np.asarray(value, a.dtype), a[index].shape))
    return sums


def on_axis(a, axis, item, default):
    items = [default] * a.ndim
    items[axis] = item
    return tuple(items)


def correlate(images, filters, mode, centre):
    sides = filters.shape[2:]
    padding = [{"full": (n - 1, n - 1), "valid": (0, 0)}.get(mode, (centre(n), n - 1 - centre(n))) for n in sides]
    padded = np.pad(images, [(0, 0), (0, 0), *padding], mode if mode in BORDERS else "constant")
    windows = sliding_window_view(padded, sides, (2, 3))
    return np.einsum("nchwij,fcij->nfhw", windows, filters)


def convolve(a, f, mode):
    if a.ndim == f.ndim == 1 and a.size >= f.size and np.isfinite(f).all() and mode not in BORDERS:
        return np.convolve(a, f, mode)
    if f.ndim == 1:
        return convolve(a[..., None, :], f[None], mode)[..., 0, :]
    images = a.reshape(math.prod(a.shape[:-2]), 1, a.shape[-2], a.shape[-1])
    result = correlate(images, f[None, None, ::-1, ::-1], mode, lambda n: n // 2)
    return result.reshape(a.shape[:-2] + result.shape[2:])


def power(a, p):
    if np.isscalar(p):
        return a**p if a.dtype != bool else np.power(a, p)
    # NumPy's shortcuts for one exponent, which differ at -0 and -Inf, must not depend on the layout of an array.
    return np.power(*(x.copy() for x in np.broadcast_arrays(a, p)))


def one_hot(a, n):
    if a.dtype == bool:
        raise IndexError("a mask names no positions")
    return np.eye(n, dtype=np.float32)[a]


def top_k(a, axis, k):
    if k > a.shape[axis]:
        raise ValueError("the axis is too short")
    return np.flip(np.sort(a, axis), axis).take(range(k), axis)


def weighted_bincount(a, weights, n):
    """Unlike np.bincount, this also takes weights that are more precise than float64."""
    counts = np.bincount(a, weights.astype(float) if weights.dtype == np.longdouble else weights, n)
    sums = np.zeros(counts.shape, np.result_type(float, weights))
    np.add.at(sums, a.astype(int), weights)
    return sums


def weighted_histogram(a, weights, edges):
    """np.histogram subtracts running sums of the weights, so a large weight would spoil the other bins."""
    dtype = np.histogram(a, edges, weights=weights)[0].dtype
    is_inside = [(a >= low) & (a < high) for low, high in itertools.pairwise(edges)]
    if is_inside:
        is_inside[-1] |= a == edges[-1]
    return np.array([weights[mask].cumsum()[-1:].sum() for mask in is_inside]).astype(dtype)


FUNCTIONS = {
    "Sqrt": np.sqrt, "Cbrt": np.cbrt, "Exp": np.exp, "Expm1": np.expm1, "Log": np.log, "Log1p": np.log1p,
    "Log2": np.log2, "Log10": np.log10, "Sin": np.sin, "Cos": np.cos, "Tan": np.tan, "ArcSin": np.arcsin,
    "ArcCos": np.arccos, "ArcTan": np.arctan, "Sinh": np.sinh, "Cosh": np.cosh, "Tanh": np.tanh,
    "ArcSinh": np.arcsinh, "ArcCosh": np.arccosh, "ArcTanh": np.arctanh, "Erf": erf,
    "Sigmoid": lambda x: 1 / (1 + np.exp(-x.astype(np.sqrt(x).dtype))), "ArcTan2": np.arctan2, "Hypot": np.hypot,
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
    "Neg": np.negative, "Abs": np.abs, "Sign": np.sign, "Square": np.square,
    "Floor": np.floor, "Ceil": np.ceil, "Trunc": np.trunc, "Round": lambda a: np.round(a).astype(a.dtype),
    "Real": np.real, "Imag": np.imag, "Conj": lambda a: np.conj(a).astype(a.dtype),
    "AsType": lambda a, t: a.astype(TYPES[t]), "TopK": top_k,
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

# The first two make an array of a file, and FromSlice passes its elements through a Go slice.
SOURCES = {
    "Load": np.load, "FromSlice": np.load, "Arange": np.arange, "Linspace": np.linspace, "Ones": np.ones,
    "Full": lambda value, n: np.full(n, value),
}
CONSTRUCTORS = list(SOURCES)[2:]
REFUSALS = (ValueError, IndexError, TypeError, OverflowError)


def evaluate(name, args):
    """Returns None if NumPy refuses the step."""
    try:
        x = np.asarray((SOURCES | OPERATIONS)[name](*args))
    except REFUSALS:
        return None
    return x.astype(x.dtype.newbyteorder("="))
