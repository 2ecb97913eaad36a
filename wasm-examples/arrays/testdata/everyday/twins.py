"""Holds the programs of this directory in NumPy, and makes their inputs. Each reads them from the directory data."""
import numpy as np

F32 = np.float32


def load(name):
    return np.load(f"data/{name}.npy")


def make_inputs():
    rng = np.random.default_rng(1)
    bases = rng.integers(0, 4, 2000, np.int32)
    lattice = np.stack(np.meshgrid(*[np.arange(16)] * 3), -1).reshape(-1, 3)
    grid = np.arange(256 * 256).reshape(256, 256)
    first, second = np.r_[grid[1:].flat, grid[:, 1:].flat], np.r_[grid[:-1].flat, grid[:, :-1].flat]
    rows, columns = np.r_[grid.flat, first, second], np.r_[grid.flat, second, first]
    order = np.argsort(rows, kind="stable")
    design, features = rng.normal(size=(4096, 512)), rng.normal(size=(100_000, 20))
    inputs = {
        "seqa": bases, "seqb": np.roll(np.where(rng.random(2000) < 0.3, 1, bases), 300),
        "pos": (lattice + 0.5) * 1.1 + rng.normal(0, 0.03, lattice.shape), "vel": rng.normal(size=lattice.shape),
        "row": rows[order], "col": columns[order], "val": np.where(rows == columns, 4.01, -1)[order],
        "rhs": rng.normal(size=grid.size),
        "radius": np.abs(rng.normal(0, 0.05, 10**7)), "weight": rng.normal(20.3, 0.5, 10**7).round(1),
        "design": design, "target": design @ rng.normal(size=512) + rng.normal(size=4096),
    }
    for name, x in inputs.items():
        np.save(f"data/{name}.npy", x.astype(np.int32 if x.dtype.kind == "i" else F32))
    labels = rng.random(len(features)) < 1 / (1 + np.exp(-features @ rng.normal(size=20)))
    header = ",".join(f"c{i}" for i in range(21))
    np.savetxt("data/table.csv", np.c_[features, labels], "%.5g", ",", header=header, comments="")


def mandelbrot():
    c = (np.linspace(-2, 1, 768) + 1j * np.linspace(-1.5, 1.5, 768)[:, None]).astype(np.complex64)
    z, counts = c * 0, np.zeros(c.shape, np.int32)
    for _ in range(100):
        is_alive = abs(z) < 2
        z = np.where(is_alive, z * z + c, z)
        counts += is_alive
    return counts


def smith():
    a, b = load("seqa"), load("seqb")[::-1]
    n, best = len(a), 0
    older = old = np.zeros(n + 1, np.int32)
    for d in range(2, 2 * n + 1):
        low, high = max(1, d - n), min(n, d - 1) + 1
        scores = np.where(a[low - 1:high - 1] == b[n - d + low:n - d + high], 2, -1)
        gaps = np.maximum(old[low - 1:high - 1], old[low:high]) - 1
        diagonal = np.maximum(np.maximum(older[low - 1:high - 1] + scores, gaps), 0)
        older, old = old, np.zeros(n + 1, np.int32)
        old[low:high] = diagonal
        best = max(best, diagonal.max())
    return best


def lj():
    box, cells, step = 17.6, 7, 0.004
    x, v = load("pos"), load("vel")
    k, strides = np.arange(27), np.array([cells * cells, cells, 1])
    shifts = np.stack([k // 9, k // 3 % 3, k % 3], 1) - 1
    for _ in range(10):
        cell = (x * (cells / box)).astype(int).clip(0, cells - 1)
        ids = cell @ strides
        order, counts = np.argsort(ids, kind="stable"), np.bincount(ids, minlength=cells**3)
        table = np.full((cells**3, 32), -1)
        table[ids[order], np.arange(len(x)) - (counts.cumsum() - counts)[ids[order]]] = order
        near = table[(cell[:, None] + shifts) % cells @ strides].reshape(len(x), -1)
        apart = x[:, None] - x[near]
        apart -= np.round(apart / box) * box
        squared = (apart * apart).sum(2)
        inverse = np.where((near >= 0) & (squared > 0) & (squared < 6.25), 1 / squared, 0)
        sixth = inverse * inverse * inverse
        v = v + (apart * (inverse * sixth * (48 * sixth - 24))[..., None]).sum(1) * step
        x = (x + v * step) % F32(box)
    return v


def cg():
    rows, columns, values, b = map(load, ["row", "col", "val", "rhs"])
    x, residual, direction, squared = b * 0, b, b, b @ b
    for _ in range(200):
        q = np.bincount(rows, values * direction[columns]).astype(F32)
        alpha = squared / (direction @ q)
        x, residual = x + alpha * direction, residual - alpha * q
        previous, squared = squared, residual @ residual
        direction = residual + squared / previous * direction
    return x


def hist():
    bins = (load("radius") * 16).astype(np.int32).clip(0, 15)
    return np.bincount(bins, load("weight"), 16) / np.bincount(bins, minlength=16)


def ising():
    n = 512
    rng, spins = np.random.default_rng(1), np.ones((n, n), np.int32)
    colour = (np.arange(n)[:, None] + np.arange(n)) % 2
    for i in range(200):
        around = np.roll(spins, 1, 0) + np.roll(spins, -1, 0) + np.roll(spins, 1, 1) + np.roll(spins, -1, 1)
        flips = (rng.random((n, n), F32) < np.exp(-(spins * around).astype(F32))) & (colour == i % 2)
        spins = np.where(flips, -spins, spins)
    return spins.mean()


def ode():
    h, rho, u = 0.002, np.linspace(10, 30, 4096, dtype=F32), np.ones((3, 4096), F32)

    def f(u):
        return np.stack([(u[1] - u[0]) * 10, u[0] * (rho - u[2]) - u[1], u[0] * u[1] - u[2] * (8 / 3)])

    for _ in range(1000):
        a = f(u)
        b = f(u + a * (h / 2))
        c = f(u + b * (h / 2))
        d = f(u + c * h)
        u = u + (a + (b + c) * 2 + d) * (h / 6)
    return u


def lstsq():
    x, y = load("design"), load("target")
    return np.linalg.solve(x.T @ x, x.T @ y)


def hash_search():
    h = np.arange(1 << 20, dtype=np.uint32) + 12345
    for _ in range(3):
        h = (h ^ h >> 16) * 0x45d9f3b
    return h.view(np.int32).argmin()


def logreg():
    table = np.loadtxt("data/table.csv", F32, delimiter=",", skiprows=1)
    x, y = table[:, :-1], table[:, -1]
    x = (x - x.mean(0)) / x.std(0)
    w = np.zeros(x.shape[1], F32)
    for _ in range(200):
        w -= x.T @ (1 / (1 + np.exp(-(x @ w))) - y) / len(x)
    return w


PROGRAMS = {
    "mandelbrot": mandelbrot, "smith": smith, "lj": lj, "cg": cg, "hist": hist, "ising": ising, "ode": ode,
    "lstsq": lstsq, "hash": hash_search, "logreg": logreg,
}
