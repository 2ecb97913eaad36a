"""Says in NumPy what each operation of package array must return, and within which error."""
import math

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

TYPES = [np.bool_, np.int32, np.float32, np.complex64]
BOOL, INT, FLOAT, COMPLEX = range(4)


def kind(x):
    return {"b": BOOL, "i": INT, "u": INT, "f": FLOAT, "c": COMPLEX}[np.asarray(x).dtype.kind]


def narrow(x):
    """Returns x in the 32 bits that the package has for its kind."""
    return np.asarray(x).astype(TYPES[kind(x)])


def widen(x):
    return x.astype({FLOAT: np.float64, COMPLEX: np.complex128}.get(kind(x), x.dtype))


def promote(least, *operands):
    common = TYPES[max(least, *map(kind, operands))]
    return [np.asarray(x).astype(common) for x in operands]


def elementwise(f, least=BOOL):
    return lambda *operands: f(*promote(least, *operands))


def reduction(f, least=BOOL):
    def reduce(a, *axes):
        for axis in axes:
            a.shape[axis]  # Some of NumPy's reductions accept an axis that a scalar does not have.
        result = f(widen(*promote(least, a)), axis=axes or None)
        if kind(result) == INT and np.any(np.abs(f(a.astype(float), axis=axes or None) + 0.5) > 2**31):
            raise ValueError("the package refuses what NumPy would widen beyond int32")
        return result

    return reduce


def along(f):
    return lambda a, axis: reduction(lambda x, **_: f(x, axis=axis))(a, axis)


def subscripts(index):
    items = []
    for item in index:
        items += eval(f"np.index_exp[{item}]") if isinstance(item, str) else [item]
    return tuple(items)


def assign(a, value, *index):
    a = a.copy()
    a[subscripts(index)] = as_type(np.asarray(value), kind(a))
    return a


def add_at(a, value, *index):
    sums, index = np.array(widen(a)), subscripts(index)
    np.add.at(sums, index, np.broadcast_to(value, a[index].shape).astype(a.dtype))
    return sums


def as_type(a, target):
    if kind(a) == FLOAT and target == INT:  # NumPy leaves values beyond the range to the platform.
        a = np.nan_to_num(a).clip(-2**31, 2**31 - 128)
    return a.astype(TYPES[target])


def on_axis(a, axis, item, default):
    items = [default] * a.ndim
    items[axis] = item
    return tuple(items)


def correlate(images, filters, mode, centre):
    images, filters = map(widen, promote(BOOL, images, filters))
    sides = filters.shape[2:]
    padding = [{"full": (n - 1, n - 1), "same": (centre(n), n - 1 - centre(n)), "valid": (0, 0)}[mode] for n in sides]
    windows = sliding_window_view(np.pad(images, [(0, 0), (0, 0), *padding]), sides, (2, 3))
    return np.einsum("nchwij,fcij->nfhw", windows, filters)


def convolve(a, f, mode):
    if a.ndim == f.ndim == 1 and a.size >= f.size and np.isfinite(f).all():
        return np.convolve(*map(widen, promote(BOOL, a, f)), mode)
    if f.ndim == 1:
        return convolve(a[..., None, :], f[None], mode)[..., 0, :]
    images = a.reshape(math.prod(a.shape[:-2]), 1, a.shape[-2], a.shape[-1])
    result = correlate(images, f[None, None, ::-1, ::-1], mode, lambda n: n // 2)
    return result.reshape(a.shape[:-2] + result.shape[2:])


def power(a, p):
    if np.isscalar(p) and p == 0.5:  # NumPy's ** has this shortcut too.
        return np.sqrt(*promote(FLOAT, a))
    return np.power(*(widen(x.copy()) for x in np.broadcast_arrays(*promote(INT, a, p))))


def function(f):
    return lambda a: f(widen(*promote(FLOAT, a)))


OPERATIONS = {
    "Add": elementwise(np.add), "Sub": elementwise(np.subtract, INT), "Mul": elementwise(np.multiply),
    "Div": elementwise(np.divide, FLOAT), "FloorDiv": elementwise(np.floor_divide, INT),
    "Mod": elementwise(np.mod, INT), "Pow": power, "Minimum": elementwise(np.minimum),
    "Maximum": elementwise(np.maximum), "Clip": elementwise(np.clip), "Equal": elementwise(np.equal),
    "NotEqual": elementwise(np.not_equal), "Less": elementwise(np.less), "LessEqual": elementwise(np.less_equal),
    "Greater": elementwise(np.greater), "GreaterEqual": elementwise(np.greater_equal),
    "And": np.logical_and, "Or": np.logical_or, "Not": np.logical_not, "IsNaN": np.isnan, "IsFinite": np.isfinite,
    "Where": lambda condition, yes, no: np.where(condition, *promote(BOOL, yes, no)),
    "Neg": elementwise(np.negative, INT), "Abs": np.abs, "Sign": elementwise(np.sign, INT), "Square": lambda a: a * a,
    "Floor": np.floor, "Ceil": np.ceil, "Round": lambda a: np.round(a).astype(a.dtype),
    "Sqrt": function(np.sqrt), "Exp": function(np.exp), "Log": function(np.log), "Sin": function(np.sin),
    "Cos": function(np.cos), "Tanh": function(np.tanh), "Sigmoid": function(lambda x: 1 / (1 + np.exp(-x))),
    "Erf": function(np.vectorize(math.erf, otypes=[float])),
    "Real": np.real, "Imag": np.imag, "Conj": lambda a: np.conj(a).astype(a.dtype), "AsType": as_type,
    "Sum": reduction(np.sum), "Prod": reduction(np.prod), "Min": reduction(np.min), "Max": reduction(np.max),
    "Any": reduction(np.any), "All": reduction(np.all), "Mean": reduction(np.mean, FLOAT),
    "Var": reduction(np.var, FLOAT), "Std": reduction(np.std, FLOAT),
    "ArgMin": along(np.argmin), "ArgMax": along(np.argmax), "CumSum": along(np.cumsum), "CumProd": along(np.cumprod),
    "Sort": along(np.sort), "ArgSort": along(lambda a, axis: np.argsort(a, axis, kind="stable")),
    "Reshape": lambda a, *shape: a.reshape(shape), "T": np.transpose, "Transpose": lambda a, *axes: a.transpose(*axes),
    "MoveAxis": np.moveaxis, "ExpandDims": np.expand_dims, "Squeeze": along(np.squeeze), "Flip": np.flip,
    "BroadcastTo": lambda a, *shape: np.broadcast_to(a, shape), "Roll": lambda a, axis, shift: np.roll(a, shift, axis),
    "Slice": lambda a, axis, start, end: a[on_axis(a, axis, slice(start, end), slice(None))],
    "Pad": lambda a, axis, *widths: np.pad(a, on_axis(a, axis, widths, (0, 0))),
    "Concat": lambda axis, *arrays: np.concatenate(promote(BOOL, *arrays), axis),
    "Stack": lambda axis, *arrays: np.stack(promote(BOOL, *arrays), axis),
    "At": lambda a, *index: a[subscripts(index)], "With": assign, "AddAt": add_at, "Nonzero": np.flatnonzero,
    "Take": lambda a, axis, positions: a[on_axis(a, axis, positions, slice(None))],
    "TakeAlong": lambda a, axis, positions: np.take_along_axis(a, positions, axis),
    "OneHot": lambda a, n: (a[..., None] == np.arange(n)).astype(np.float32),
    "MatMul": lambda a, b: np.matmul(*map(widen, promote(BOOL, a, b))), "Convolve": convolve,
    "Conv2D": lambda a, filters, mode: correlate(a, filters, mode, lambda n: (n - 1) // 2),
    "FFT": along(np.fft.fft), "IFFT": along(np.fft.ifft), "RFFT": along(np.fft.rfft),
    "IRFFT": lambda a, axis, n: np.fft.irfft(widen(a), n, axis),
}

# This is eight units in the last place of 1.
EPSILON = 2.0**-20


def tolerance(name, args, want):
    """Returns the absolute error that float32 excuses. It is zero for an operation that rounds at most once."""
    sizes = [np.abs(widen(*promote(FLOAT, x))) if isinstance(x, np.ndarray) else x for x in args]
    size = np.abs(widen(want))
    if name in ("Sum", "Mean", "CumSum", "MatMul", "Convolve", "Conv2D"):
        return 4 * EPSILON * OPERATIONS[name](*sizes)
    if name == "AddAt":
        return 4 * EPSILON * add_at(sizes[0], np.abs(widen(*promote(FLOAT, args[1]))), *args[2:])
    if name in ("Prod", "CumProd"):
        return EPSILON * size * max(args[0].size, 1)
    if name in ("Var", "Std"):
        error_of_mean = 4 * EPSILON * OPERATIONS["Mean"](*sizes)
        return 4 * EPSILON * size + error_of_mean ** (2 if name == "Var" else 1)
    if "FFT" in name:
        divisor = want.shape[args[1]] / 2 if name[0] == "I" else 1
        return 2 * EPSILON * sizes[0].sum(args[1], keepdims=True) / divisor
    if name in ("Sin", "Cos"):
        return EPSILON + np.where(sizes[0] > 1e6, sizes[0] * 2.0**-23, 0)
    if name == "Pow":
        return EPSILON * size * (1 + np.abs(np.log(size + 1e-45)))
    if name == "Erf":
        return 1e-6
    is_complex = any(isinstance(x, np.ndarray) and kind(x) == COMPLEX for x in args)
    if name in ("Exp", "Log", "Tanh", "Sigmoid") or is_complex and name in ("Mul", "Div", "Square", "Abs"):
        return EPSILON * size
    return 0
