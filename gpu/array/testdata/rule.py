"""Judges one step by docs/array-types.md: it gives NumPy's type, and its values within a bound, or both refuse."""
import numpy as np
from reference import CONSTRUCTORS, FUNCTIONS, OPERATIONS, SOURCES, TYPES, evaluate

COMPARISONS = ["Equal", "NotEqual", "Less", "LessEqual", "Greater", "GreaterEqual"]
SUMS = ["Sum", "Mean", "CumSum", "MatMul", "Convolve", "Conv2D"]
# Whether these overflow on the way depends on the order of their terms.
REORDERED = [*SUMS, "Var", "Std", "AddAt", "WeightedBincount", "WeightedHistogram", "FFT", "IFFT", "RFFT", "IRFFT"]
ARITHMETIC = ["Add", "Sub", "Mul", "Div", "FloorDiv", "Mod", "Pow", "Minimum", "Maximum", "ArcTan2", "Hypot"]
# These are the arguments that an operation converts to a common type.
PROMOTED = {
    **dict.fromkeys([*ARITHMETIC, "MatMul", "Convolve", "Conv2D", "With", "AddAt"], slice(2)),
    **dict.fromkeys(["Where", "Concat", "Stack"], slice(1, None)),
}
# The manual says that complex numbers lack these operations.
DECLARED_GAP = "the array is complex"


def arrays_in(args):
    return [x for x in args if isinstance(x, np.ndarray)]


def with_default_type(x):
    """This is the first departure from NumPy, for a constructor's result that meets nothing."""
    return x.astype(np.float32) if x.dtype.kind == "f" else x


def with_width_of(x, other):
    """This is the first departure, for a constructor's result that meets a typed array."""
    if other.dtype.kind in "fc":
        return x.astype(other.real.dtype)
    if x.dtype.kind == "i" and other.dtype.kind in "iu" and fits(x, other.dtype):
        return x.astype(other.dtype)
    if x.dtype.kind == "f" and np.result_type(np.float32, other) == np.float64 and other.dtype != np.int32:
        return x
    return with_default_type(x)


def with_int32_as_float32(name, args):
    """This is the second departure."""
    args, promoted = list(args), PROMOTED.get(name, slice(0))
    types = {x.dtype for x in arrays_in(args[promoted])} - {np.dtype(np.int32)}
    if types and np.result_type(*types) in (np.float32, np.complex64):
        is_into_integers = name in ("With", "AddAt") and args[0].dtype == np.int32
        args[promoted] = [x.astype(np.float32) if getattr(x, "dtype", None) == np.int32 and not is_into_integers else x
                          for x in args[promoted]]
    return args


def narrows(name, args):
    """This is the third departure."""
    return name in ("With", "AddAt") and np.result_type(*args[:2]) != args[0].dtype


def fits(x, dtype):
    limits = np.iinfo(dtype)
    return bool(np.all((x > limits.min - 1.0) & (x < limits.max + 1.0)))


def is_specified(name, args):
    """Reports false where NumPy's own result is an accident, or where float32 may overflow on the way."""
    if name in SOURCES:
        return True
    arrays = arrays_in(args)
    kinds = {x.dtype.kind for x in arrays}
    sizes = np.abs(np.concatenate([x.ravel().astype(complex) for x in arrays]))
    finite = sizes[np.isfinite(sizes) & (sizes > 0)]
    is_moderate = ((finite > 1e-12) & (finite < 1e12)).all()
    if name in ("Convolve", "Conv2D", "IRFFT") and arrays[0].size == 0:
        return False
    if name == "AsType" and kinds & set("fc") and np.dtype(TYPES[args[1]]).kind in "iu":
        return fits(args[0].real, TYPES[args[1]])
    if name == "Where" and len(integers := [x for x in args[1:] if type(x) is int]) == 1:  # NumPy may wrap it.
        return all(x.dtype.kind not in "iu" or fits(np.array(integers), x.dtype) for x in arrays_in(args[1:]))
    if name == "SearchSorted" and args[0].ndim == 1 and not np.array_equal(np.sort(args[0]), args[0], equal_nan=True):
        return False
    if "Bincount" in name and args[0].size and np.abs(args[0].astype(complex)).max() > 1e5:
        return False
    if "Histogram" in name and np.isnan(args[-1]).any():
        return False
    if name in ("Prod", "CumProd") and kinds & set("fc") and np.abs(np.log2(finite)).sum() > 120:
        return False
    if "c" in kinds and (name == "Exp" and (sizes > 80).any() or name == "Div" and not np.all(args[1])):
        return False
    if "c" in kinds or "FFT" in name:  # Libraries differ in which part of a complex result an infinity spoils.
        return is_moderate and np.isfinite(sizes).all()
    return is_moderate or name not in REORDERED or "f" not in kinds


def magnitudes(args):
    return [np.asarray(np.abs(x.astype(complex))) if isinstance(x, np.ndarray) else x for x in args]


def sum_of_magnitudes(name, args):
    """Returns the result of a sum whose terms are all made positive, or None for another operation."""
    if name in SUMS:
        return OPERATIONS[name](*magnitudes(args))
    if name == "AddAt":
        return OPERATIONS[name](*magnitudes([args[0], np.asarray(args[1])]), *args[2:])
    if name.startswith("Weighted"):
        return OPERATIONS[name](args[0], *magnitudes(args[1:2]), args[2])
    return None


def tolerance(name, args, want, dtype):
    """Returns the absolute error that the manual allows. It is zero for an operation that rounds at most once."""
    unit = 8 * float(np.finfo(dtype).eps)
    size, sizes = np.abs(want), magnitudes(args)
    if name == "CumSum" and np.finfo(dtype).bits == 64:
        return unit / 16 * np.clip(want.shape[args[1]], 64, 8192) * sum_of_magnitudes(name, args)
    if (total := sum_of_magnitudes(name, args)) is not None:
        return 4 * unit * total
    if name in ("Prod", "CumProd"):
        return unit * size * max(args[0].size, 1)
    if name in ("Var", "Std"):
        error_of_mean = 4 * unit * OPERATIONS["Mean"](*sizes)
        return 4 * unit * size + error_of_mean ** (2 if name == "Var" else 1)
    if "FFT" in name:
        divisor = want.shape[args[1]] / 2 if name[0] == "I" else 1
        return 2 * unit * sizes[0].sum(args[1], keepdims=True) / divisor
    if name in ("Sin", "Cos", "Tan"):
        error_of_angle = unit + np.where(sizes[0] > 1e6, sizes[0] * unit / 8, 0)
        if name != "Tan":
            return error_of_angle
        return np.where(error_of_angle * (1 + size) < 0.5, 2 * error_of_angle * (1 + size**2), np.inf)
    if name == "Pow":
        return unit * size * (1 + np.abs(np.log(size + 1e-320)))
    if name == "Erf":
        return unit * 1.05
    if name == "Linspace":
        return unit * size.max(initial=0)
    if name == "FloorDiv":
        return np.where(size > 1 / unit, unit * size, 0)
    is_complex = any(x.dtype.kind == "c" for x in arrays_in(args))
    if name in FUNCTIONS and name != "Sqrt" or is_complex and name in ("Mul", "Div", "Square", "Abs"):
        return unit * size
    return 0


def is_close(name, args, have, want):
    if want.dtype.kind not in "fc":
        return have == want
    allowed = tolerance(name, args, want, have.dtype)
    allowed = np.where(allowed > 0, allowed + np.finfo(have.dtype).tiny, 0)
    is_rounded = (have == want.astype(have.dtype)) | np.isnan(have) & np.isnan(want)
    return is_rounded | np.isfinite(want) & (np.abs(have - want) <= allowed)


def breaks_order(name, args, have):
    """A running sum of NumPy's never moves against the sign of a term, and likewise a product of positive factors."""
    if name not in ("CumSum", "CumProd") or have.dtype.kind != "f":
        return False
    terms, totals = (np.moveaxis(x, args[1], 0) for x in (args[0], have))
    if name == "CumProd":
        terms, totals = np.abs(terms) - 1, np.abs(totals)
    rises, falls = totals[1:] > totals[:-1], totals[1:] < totals[:-1]
    return (rises & (terms[1:] <= 0) | falls & (terms[1:] >= 0)).any()


def precisely(name, args, dtype):
    """Evaluates a step with more digits than NumPy, whose own long sums lose more than the bounds allow."""
    def widened(x):
        if isinstance(x, np.ndarray) and (x.dtype.kind in "fc" or name in [*PROMOTED, "Mean", "Var", "Std"]):
            return x.astype(np.result_type(x, np.longdouble))
        return float(np.finfo(dtype).dtype.type(x)) if type(x) in (int, float) and name in ARITHMETIC else x

    converted = 2 if name == "AddAt" else len(args)
    return evaluate(name, [*map(widened, args[:converted]), *args[converted:]])


def judge_refusal(name, args, error, want):
    if want is None:
        return "refused, as by NumPy", None
    if "would narrow" in error and narrows(name, args):
        return "refused to narrow", None
    if DECLARED_GAP in error:
        return "refused as a declared gap", None
    if "out of range for an axis" in error and want.size == 0:  # NumPy checks no positions if it selects nothing.
        return "refused, as by NumPy", None
    return "refused without a cause", error


def judge(name, args, have):
    """Returns a verdict, and the details if the step breaks the rule. The result is an array or an error's text."""
    args = with_int32_as_float32(name, args)
    want = evaluate(name, args)
    if isinstance(have, str):
        return judge_refusal(name, args, have, want)
    if want is None:
        return "accepted what NumPy refuses", ""
    if narrows(name, args):
        return "narrowed", ""
    if name in CONSTRUCTORS:
        want = with_default_type(want)
    if (have.shape, have.dtype) != (want.shape, want.dtype):
        return "wrong type or shape", f"{have.dtype}{have.shape}, want {want.dtype}{want.shape}"
    right = is_close(name, args, have, want)
    if not right.all() and want.dtype.kind in "fc" and (precise := precisely(name, args, want.dtype)) is not None:
        right = right | is_close(name, args, have, precise)
    if not right.all():
        kind = {"b": "boolean", "i": "integer", "u": "integer"}.get(want.dtype.kind, "float")
        return f"wrong {kind}", f"{have[~right][:4]}, want {want[~right][:4]}"
    if breaks_order(name, args, have):
        return "wrong order", ""
    return "right", None
