"""Prints the best seconds of an operation in NumPy or SciPy, on all cores: peers.py OPERATION DTYPE ROWS COLUMNS"""
import sys
import timeit

import numpy as np
import scipy.fft

name, dtype, rows, columns = sys.argv[1:]
x, y = np.random.default_rng(1).standard_normal((2, int(rows), int(columns)), np.dtype(dtype))
z, spectrum = x + 1j * y, scipy.fft.rfft(x)
operations = {
    "matmul": lambda: x @ y, "fft": lambda: scipy.fft.fft(z, workers=-1), "rfft": lambda: scipy.fft.rfft(x, workers=-1),
    "irfft": lambda: scipy.fft.irfft(spectrum, int(columns), workers=-1),
}
print(min(timeit.repeat(operations[name], repeat=12, number=1)))
