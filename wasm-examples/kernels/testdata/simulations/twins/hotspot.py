"""Runs hotspot as a kernel of Numba on a GPU, or in NumPy: hotspot.py numba|numpy POWER OUTPUT

It prints the seconds of a second run, with the transfers to and from the GPU, but without compiling or the files.
"""
import functools
import sys
import time
from typing import Any

import numpy as np

if sys.argv[1] == "numba":
    from numba import cuda

STEPS, TILE = 30, 16
AMBIENT, RATE, VERTICAL, HORIZONTAL, COOLING = (np.float32(x) for x in (80, 0.5, 0.2, 0.25, 0.01))


@functools.cache
def compile_step() -> Any:
    @cuda.jit
    def step(power: Any, heat: Any, result: Any) -> None:
        x, y = cuda.grid(2)
        last = power.shape[0] - 1
        here = heat[y, x]
        vertical = heat[max(y - 1, 0), x] + heat[min(y + 1, last), x] - (here + here)
        horizontal = heat[y, max(x - 1, 0)] + heat[y, min(x + 1, last)] - (here + here)
        flow = power[y, x] + VERTICAL * vertical + HORIZONTAL * horizontal + COOLING * (AMBIENT - here)
        result[y, x] = here + RATE * flow

    return step


def in_numba(power: np.ndarray) -> np.ndarray:
    tiles = len(power) // TILE
    launch = compile_step()[(tiles, tiles), (TILE, TILE)]
    source = cuda.to_device(power)
    heat, result = cuda.to_device(np.full_like(power, AMBIENT)), cuda.device_array_like(power)
    for _ in range(STEPS):
        launch(source, heat, result)
        heat, result = result, heat
    return heat.copy_to_host()


def in_numpy(power: np.ndarray) -> np.ndarray:
    heat = np.full_like(power, AMBIENT)
    for _ in range(STEPS):
        padded = np.pad(heat, 1, "edge")
        vertical = padded[:-2, 1:-1] + padded[2:, 1:-1] - 2 * heat
        horizontal = padded[1:-1, :-2] + padded[1:-1, 2:] - 2 * heat
        heat = heat + RATE * (power + VERTICAL * vertical + HORIZONTAL * horizontal + COOLING * (AMBIENT - heat))
    return heat


def main(peer: str, source: str, destination: str) -> None:
    simulate = {"numba": in_numba, "numpy": in_numpy}[peer]
    power = np.load(source)
    simulate(power)
    start = time.perf_counter()
    heat = simulate(power)
    print(time.perf_counter() - start)
    np.save(destination, heat)


if __name__ == "__main__":
    main(*sys.argv[1:])
