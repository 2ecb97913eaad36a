"""Has the twins of scientific.go in NumPy and SciPy."""
import numpy as np
import scipy.fft
import scipy.linalg
from twins import load


def arc_distances():
    theta, phi = load("points")
    theta1, phi1 = theta[:, None], phi[:, None]
    h = np.sin((theta - theta1) / 2) ** 2 + np.cos(theta1) * np.cos(theta) * np.sin((phi - phi1) / 2) ** 2
    return (2 * np.arctan2(np.sqrt(h), np.sqrt(1 - h))).mean(1)


def azimuthal_integration():
    radius, intensity = load("distance"), load("intensity")
    return np.histogram(radius, 1000, (0, 1), weights=intensity)[0] / np.histogram(radius, 1000, (0, 1))[0]


def neighbours(f):
    return f[1:-1, 2:] + f[1:-1, :-2] + f[2:, 1:-1] + f[:-2, 1:-1]


def cavity_flow():
    n, h, dt, nu, inner = 401, 2 / 400, 1e-5, 0.1, np.s_[1:-1, 1:-1]
    u, v, p = np.zeros((3, n, n))

    def dx(f):
        return (f[1:-1, 2:] - f[1:-1, :-2]) / (2 * h)

    def dy(f):
        return (f[2:, 1:-1] - f[:-2, 1:-1]) / (2 * h)

    def advance(f, gradient):
        advection = u[inner] * (f[inner] - f[1:-1, :-2]) + v[inner] * (f[inner] - f[:-2, 1:-1])
        return f[inner] + ((neighbours(f) - 4 * f[inner]) * (nu / h**2) - advection / h - gradient) * dt

    for _ in range(20):
        ux, uy, vx, vy = dx(u), dy(u), dx(v), dy(v)
        b = (ux + vy) / dt - ux**2 - 2 * uy * vx - vy**2
        for _ in range(50):
            p[inner] = neighbours(p) / 4 - b * (h * h / 4)
            p[:, -1] = p[:, -2]
            p[0] = p[1]
            p[:, 0] = p[:, 1]
            p[-1] = 0
        u[inner], v[inner] = advance(u, dx(p)), advance(v, dy(p))
        u[-1] = 1
    return np.stack([u, v])


def correlation():
    x = load("samples")
    x = (x - x.mean(0)) / (x.std(0) * np.sqrt(len(x)))
    return x.T @ x


def fdtd():
    ex, ey, hz = load("fields")
    for t in range(100):
        ey[0] = t
        ey[1:] -= 0.5 * (hz[1:] - hz[:-1])
        ex[:, 1:] -= 0.5 * (hz[:, 1:] - hz[:, :-1])
        hz[:-1, :-1] -= 0.7 * (ex[:-1, 1:] - ex[:-1, :-1] + ey[1:, :-1] - ey[:-1, :-1])
    return hz


def floyd_warshall():
    paths = load("graph")
    for k in range(len(paths)):
        np.minimum(paths, paths[:, k, None] + paths[k], out=paths)
    return paths


def gemver():
    a = load("matrix")
    u, v, w = a[0] / 50, a[1] / 50, a[2].copy()
    for _ in range(30):
        a += np.outer(u, v) + np.outer(v, u)
        x = 0.01 * (w @ a) + v
        w = 0.01 * (a @ x)
    return w


def horizontal_diffusion():
    field = load("atmosphere")
    for _ in range(10):
        laplacian = 4 * field[1:-1, 1:-1] - neighbours(field)
        x, y = laplacian[1:, 1:-1] - laplacian[:-1, 1:-1], laplacian[1:-1, 1:] - laplacian[1:-1, :-1]
        x = np.where(x * (field[2:-1, 2:-2] - field[1:-2, 2:-2]) > 0, 0, x)
        y = np.where(y * (field[2:-2, 2:-1] - field[2:-2, 1:-2]) > 0, 0, y)
        field[2:-2, 2:-2] -= 0.01 * (x[1:] - x[:-1] + y[:, 1:] - y[:, :-1])
    return field.mean(2)


def dense_solve():
    a = load("matrix")
    return scipy.linalg.solve(a, a[:, :100] ** 2)


def spectral_flow():
    n, dt = 512, 0.1
    u = load("fields")[0, :n, :n]
    k = (2 * np.pi * np.fft.fftfreq(n)) ** 2
    damping = 1 + dt * (k[:, None] + k[:n // 2 + 1])
    for _ in range(100):
        u = scipy.fft.irfft2(scipy.fft.rfft2(u + (u - u * u * u) * dt, workers=2) / damping, workers=2)
    return u


def heat_3d():
    u, inner = load("atmosphere"), np.s_[1:-1, 1:-1, 1:-1]
    for _ in range(20):
        u[inner] = 0.25 * u[inner] + 0.125 * (neighbours(u[:, :, 1:-1]) + u[1:-1, 1:-1, 2:] + u[1:-1, 1:-1, :-2])
    return u.mean(2)


def softmax():
    x, total = load("samples"), 0
    for i in range(8):
        weights = np.exp((x - x.max(1, keepdims=True)) * (0.3 * (i + 1)))
        total += (weights / weights.sum(1, keepdims=True)).mean(0)
    return total


def three_products():
    a = load("matrix")
    return (a[:1200, :1500] @ a[:1500, :1300] @ (a[700:] @ a[:, :1400])).sum(0)


def power_iteration():
    a = load("samples")
    x = a[0]
    for _ in range(100):
        x = a @ x @ a
        x /= np.sqrt(x @ x)
    return x


def orthonormalise():
    return (scipy.linalg.qr(load("samples")[:, :600], mode="economic")[0] ** 2).sum(1)


def make_inputs():
    rng = np.random.default_rng(1)
    inputs = {
        "points": rng.random((2, 3000)), "distance": rng.random(10**7), "intensity": rng.random(10**7),
        "samples": rng.normal(size=(4000, 1400)), "fields": rng.random((3, 1000, 1200)), "graph": rng.random((850, 850)),
        "matrix": rng.normal(size=(2000, 2000)), "atmosphere": rng.random((260, 260, 60)),
    }
    for name, x in inputs.items():
        np.save(f"data/{name}.npy", x)


PROGRAMS = {
    "arc": arc_distances, "azimint": azimuthal_integration, "cavity": cavity_flow, "correlation": correlation,
    "fdtd": fdtd, "floyd": floyd_warshall, "gemver": gemver, "hdiff": horizontal_diffusion, "solve": dense_solve,
    "spectral": spectral_flow, "heat3d": heat_3d, "softmax": softmax, "3mm": three_products, "atax": power_iteration,
    "qr": orthonormalise,
}
