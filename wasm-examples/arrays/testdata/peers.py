"""Runs the programs of programs.go in NumPy, CuPy or eager PyTorch: peers.py numpy|cupy|torch PROGRAM N INPUT OUTPUT

It prints the seconds that the program took, without reading and writing the files. Those of CuPy include the transfers
to and from the GPU.
"""
import importlib
import math
import sys
import time

import numpy as np

xp = importlib.import_module(sys.argv[1])


def kmeans(x, n):
    centres = x[:8]
    for _ in range(n):
        distances = (centres * centres).sum(1) - 2 * (x @ centres.T)
        members = xp.eye(8, dtype=xp.float32)[distances.argmin(1)]
        centres = members.T @ x / members.sum(0)[:, None]
    return centres


def pricing(strike, n):
    spot, rate, volatility = 100, 0.05, 0.2
    if xp.__name__ == "torch":
        shocks = xp.randn(n)
    else:
        shocks = xp.random.default_rng(1).standard_normal(n, np.float32)
    final = xp.exp(shocks * volatility + (rate - volatility**2 / 2)) * spot
    return (final - strike).clip(0).mean() * math.exp(-rate)


def nbody(state, n):
    dt, softening = 0.01, 0.01
    position, velocity = state
    for _ in range(n):
        apart = position[:, None, :] - position[:, :, None]
        squared = (apart * apart).sum(0) + softening
        velocity = velocity + (apart / (squared * xp.sqrt(squared))).mean(2) * dt
        position = position + velocity * dt
    return xp.stack([position, velocity])


def heat(u, n):
    for _ in range(n):
        inner = u[1:-1, 1:-1]
        around = u[:-2, 1:-1] + u[2:, 1:-1] + u[1:-1, :-2] + u[1:-1, 2:]
        inner += (around - inner * 4) * 0.2
    return u


def low_pass(x, n):
    length = x.shape[-1]
    gain = xp.exp(-xp.linspace(0, 2, length // 2 + 1, dtype=xp.float32) ** 2)
    for _ in range(n):
        # With this norm NumPy stays in float32, where its default would run the forward transform in float64.
        x = xp.fft.irfft(xp.fft.rfft(x, norm="ortho") * gain, length, norm="ortho")
    return x


def main(name, n, source, destination):
    program = {"kmeans": kmeans, "pricing": pricing, "nbody": nbody, "heat": heat, "filter": low_pass}[name]
    to_host = getattr(xp, "asnumpy", np.asarray)
    to_host(program(xp.asarray(np.load(source)), 1))  # This starts the threads, and plans the transforms.
    x = np.load(source)
    start = time.perf_counter()
    result = to_host(program(xp.asarray(x), int(n)))
    print(time.perf_counter() - start)
    assert result.dtype == np.float32
    np.save(destination, result)


main(*sys.argv[2:])
