"""Writes the inputs of the simulations."""
import pathlib

import numpy as np


def write(data: pathlib.Path) -> None:
    """Gives each program a directory of its own, since a job's time includes its inputs."""
    def path(program: str, name: str) -> pathlib.Path:
        (data / program).mkdir(parents=True, exist_ok=True)
        return data / program / name

    rng = np.random.default_rng(0)
    np.save(path("hotspot", "power.npy"), rng.random((1024, 1024), np.float32))
    rng.integers(10, size=(500, 100_000), dtype=np.uint8).tofile(path("pathfinder", "wall.bin"))
    path("photons", "empty").touch()
    np.save(path("median", "noisy.npy"), rng.integers(256, size=(2048, 2048), dtype=np.uint8))

    y, x = np.indices((192, 192))
    tissue = 1 + (np.hypot(y - 90, x - 80) < 50)
    (tissue * rng.gamma(20, 1 / 20, tissue.shape)).astype("f4").tofile(path("srad", "speckled.bin"))

    n = 128
    y, x = np.indices((n, n))
    cloth = np.zeros((n, n, 6), "f4")
    cloth[..., :3] = np.stack([x / 64 - 1, y / 64 - 1, np.full((n, n), 0.6)], -1)
    cloth.tofile(path("cloth", "cloth.bin"))
    offsets = (0, -1), (0, 1), (-1, 0), (1, 0)
    neighbours = [np.clip(y + dy, 0, n - 1) * n + np.clip(x + dx, 0, n - 1) for dy, dx in offsets]
    np.stack(neighbours, -1).astype("i4").tofile(path("cloth", "neighbours.bin"))
