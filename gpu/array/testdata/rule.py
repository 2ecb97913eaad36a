"""Judges one step by the rule in docs/array-results.md: it gives NumPy's result within a bound, or says otherwise."""
import numpy as np
from reference import FUNCTIONS, OPERATIONS, SOURCES, TYPES, evaluate

COMPARISONS = ["Equal", "NotEqual", "Less", "LessEqual", "Greater", "GreaterEqual"]
SUMS = ["Sum", "Mean", "CumSum", "MatMul", "Convolve", "Conv2D"]
# Whether these overflow on the way depends on the order of their terms.
REORDERED = [*SUMS, "Var", "Std", "AddAt", "WeightedBincount", "WeightedHistogram", "FFT", "IFFT", "RFFT", "IRFFT"]
# The results of these are positions or counts, which have 32 bits for every operand.
COUNTS = ["ArgMin", "ArgMax", "ArgSort", "Nonzero", "SearchSorted", "Bincount", "Histogram", "OneHot"]
# These take their type from an argument, or from only some operands.
MAY_BE_NARROW = ["AsType", "Widen", "With", "AddAt", "Where", "At", "Take", "TakeAlong", "WeightedBincount",
                 "WeightedHistogram"]
# An error with one of these texts names something that the manual says the package lacks.
DECLARED_GAPS = ["the array is complex", "takes no array of", "no integer type holds", "does not fit in uint",
                 "does not fit in int64", "cannot add"]


def arrays_in(args):
    return [x for x in args if isinstance(x, np.ndarray)]


def is_wide(x):
    return x.dtype in TYPES[4:]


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
    if name in ("AsType", "Widen") and kinds & set("fc") and np.dtype(TYPES[args[1]]).kind in "iu":
        return fits(args[0].real, TYPES[args[1]])
    if name == "With" and args[0].dtype.kind in "iu" and np.asarray(args[1]).dtype.kind == "f":
        return fits(np.asarray(args[1]), args[0].dtype)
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
    if (total := sum_of_magnitudes(name, args)) is not None:
        return 4 * unit * total
    if name in ("Prod", "CumProd"):
        return unit * size * max(args[0].size, 1)
    if name in ("Var", "Std"):
        is_exact = args[0].dtype.kind == "i" and dtype == np.float32
        error_of_mean = 0 if is_exact else 4 * unit * OPERATIONS["Mean"](*sizes)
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
    if name == "Mod" and dtype == np.float32:
        return np.where(sizes[0] > 2.0**44 * np.abs(args[1]), np.abs(args[1]), 0)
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


def rounded_operands(name, args, have):
    """Returns the operands as float32, if the bound allows an operation to round them first, and otherwise None."""
    is_float_comparison = name in COMPARISONS and args[0].dtype.kind in "fc" and np.isscalar(args[1])
    if not is_float_comparison and (have.dtype.kind not in "fc" or name in ("Var", "Std") or "Weighted" in name):
        return None
    if name in FUNCTIONS or name in [*COMPARISONS, "Add", "Sub", "Mul", "Div", "FloorDiv", "Mod", "Pow", "AddAt"]:
        def rounded(x):
            if np.iscomplexobj(x):
                return x
            return x.astype(np.float32).astype(float) if isinstance(x, np.ndarray) else float(np.float32(x))
        return [*map(rounded, args[:2]), *args[2:]]
    return None


def breaks_order(name, args, have):
    """A running sum of NumPy's never moves against the sign of a term, and likewise a product of positive factors."""
    if name not in ("CumSum", "CumProd") or have.dtype.kind != "f":
        return False
    terms, totals = (np.moveaxis(x, args[1], 0) for x in (args[0], have))
    if name == "CumProd":
        terms, totals = np.abs(terms) - 1, np.abs(totals)
    rises, falls = totals[1:] > totals[:-1], totals[1:] < totals[:-1]
    return (rises & (terms[1:] <= 0) | falls & (terms[1:] >= 0)).any()


def leaves_int32(name, args, want):
    """Reports whether the result or a sum on the way to it needs more than 32 bits."""
    if want.dtype.kind not in "iu":
        return False
    if name in SOURCES or not fits(want, np.int32):
        return not fits(want, np.int32)
    if name == "With":
        return not fits(np.asarray(args[1]), np.int32)
    if name == "ShiftLeft":
        return not fits(args[0] * 2.0 ** np.clip(args[1], 0, 64), np.int32)
    total = sum_of_magnitudes(name, args)
    if name in ("Pow", "Prod", "CumProd"):  # These can wrap to a small number in int64.
        total = OPERATIONS[name](*magnitudes(args))
    return total is not None and not fits(total, np.int32)


def judge_refusal(name, args, error, want):
    if want is None:
        return "refused, as by NumPy", None
    if "does not fit in int32" in error and leaves_int32(name, args, want):
        return "refused beyond int32", None
    if any(text in error for text in DECLARED_GAPS):
        return "refused as a declared gap", None
    if "out of range for an axis" in error and want.size == 0:  # NumPy checks no positions if it selects nothing.
        return "refused, as by NumPy", None
    return "refused without a cause", error


def judge(name, args, has_wide_operand, have, notice):
    """Returns a verdict, and the details if the step breaks the rule. The result is an array or an error's text."""
    want = evaluate(name, args)
    if isinstance(have, str):
        return judge_refusal(name, args, have, want)
    if want is None:
        return ("noticed", None) if "NumPy refuses" in notice else ("accepted what NumPy refuses", "")
    must_be_wide = has_wide_operand and name not in [*COUNTS, *MAY_BE_NARROW]
    is_same_kind = have.dtype.kind == want.dtype.kind or name in SOURCES and have.dtype == np.int32
    if have.shape != want.shape or not is_same_kind or must_be_wide and have.dtype != want.dtype:
        return "wrong type or shape", f"{have.dtype}{have.shape}, want {want.dtype}{want.shape}"
    if "row of zeros" in notice:
        return ("noticed", None) if (args[0] < 0).any() else ("false notice", notice)
    if "wraps" in notice:
        if not leaves_int32(name, args, want):
            return "false notice", notice
        if (have == want.astype(np.int32)).all():
            return "noticed", None
    if name in SOURCES and have.dtype.kind == "f":
        is_lost = np.isinf(have) & np.isfinite(want) | (have == 0) & (want != 0)
        if is_lost.any():
            return ("noticed", None) if "range of float32" in notice else ("lost a float on loading", "")
    right = is_close(name, args, have, want)
    if not right.all() and not has_wide_operand and (rounded := rounded_operands(name, args, have)):
        right = right | is_close(name, rounded, have, evaluate(name, rounded))
    if not right.all() and have.dtype == np.float64 and name in REORDERED:  # NumPy's own long sums lose more digits.
        precise = [x.astype(np.longdouble) if isinstance(x, np.ndarray) and x.dtype == float else x for x in args]
        right = right | is_close(name, args, have, evaluate(name, precise))
    if not right.all():
        kind = {"b": "boolean", "i": "integer", "u": "integer"}.get(want.dtype.kind, "float")
        return f"wrong {kind}", f"{have[~right][:4]}, want {want[~right][:4]}"
    if breaks_order(name, args, have):
        return "wrong order", ""
    if have.dtype.kind in "fc" and (np.isinf(have) & np.isfinite(want)).any():
        return ("noticed", None) if "is infinite" in notice else ("silently infinite", "")
    return "right", None
