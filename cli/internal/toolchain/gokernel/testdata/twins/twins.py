"""The kernels of twins.go in NumPy, vectorised over the items.

twins.py NAME ITEMS SIZE ROW_BYTES INPUT OUTPUT writes the rows, and prints the CPU seconds that they took.
"""

import sys
import time

import numpy as np

ROUND_CONSTANTS = """
428a2f98 71374491 b5c0fbcf e9b5dba5 3956c25b 59f111f1 923f82a4 ab1c5ed5
d807aa98 12835b01 243185be 550c7dc3 72be5d74 80deb1fe 9bdc06a7 c19bf174
e49b69c1 efbe4786 0fc19dc6 240ca1cc 2de92c6f 4a7484aa 5cb0a9dc 76f988da
983e5152 a831c66d b00327c8 bf597fc7 c6e00bf3 d5a79147 06ca6351 14292967
27b70a85 2e1b2138 4d2c6dfc 53380d13 650a7354 766a0abb 81c2c92e 92722c85
a2bfe8a1 a81a664b c24b8b70 c76c51a3 d192e819 d6990624 f40e3585 106aa070
19a4c116 1e376c08 2748774c 34b0bcb5 391c0cb3 4ed8aa4a 5b9cca4f 682e6ff3
748f82ee 78a5636f 84c87814 8cc70208 90befffa a4506ceb bef9a3f7 c67178f2
"""


def mandelbrot(items, _data, side):
    rows, columns = np.divmod(np.arange(items), side)
    step = np.float32(3) / np.float32(side)
    a, b = columns.astype(np.float32) * step - 2, rows.astype(np.float32) * step - 1.5
    x, y = np.zeros_like(a), np.zeros_like(a)
    alive, counts = np.arange(items), np.full(items, 500, np.int32)
    for n in range(500):
        xx, yy = x * x, y * y
        stays = xx + yy < 4
        if not stays.all():
            counts[alive[~stays]] = n
            alive, a, b, x, y, xx, yy = (v[stays] for v in (alive, a, b, x, y, xx, yy))
        x, y = xx - yy + a, 2 * x * y + b
    return counts


def smith(items, data, length):
    a, b = np.ascontiguousarray(data.reshape(items, 2, length).transpose(1, 2, 0))
    row, best = np.zeros((length, items), np.int32), np.zeros(items, np.int32)
    for x in a:
        diagonal = left = np.zeros(items, np.int32)
        for j, y in enumerate(b):
            score = (x == y) * np.int32(3) - 1
            left = np.maximum(np.maximum(diagonal + score, np.maximum(left, row[j]) - 1), 0)
            diagonal = row[j].copy()
            row[j] = left
            np.maximum(best, left, out=best)
    return best


def rotate(x, n):
    return x >> n | x << (32 - n)


def digest(prefix, nonces):
    def words(numbers):
        return [np.full_like(nonces, n) for n in numbers]

    w = [*words(prefix), nonces, *words([1 << 31, 0, 13 * 32])]
    for i in range(16, 64):
        x, y = w[i - 15], w[i - 2]
        first, second = rotate(x, 7) ^ rotate(x, 18) ^ x >> 3, rotate(y, 17) ^ rotate(y, 19) ^ y >> 10
        w.append(w[i - 16] + first + w[i - 7] + second)
    a, b, c, d = words([0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A])
    e, f, g, h = words([0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19])
    for k, word in zip(ROUND_CONSTANTS.split(), w, strict=True):
        s = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + (e & f ^ ~e & g) + np.uint32(int(k, 16)) + word
        t = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + (a & b ^ a & c ^ b & c)
        a, b, c, d, e, f, g, h = s + t, a, b, c, d + s, e, f, g
    return a + np.uint32(0x6A09E667)


def search(items, data, nonces):
    least, found = np.full(items, 2**32 - 1, np.uint32), np.zeros(items, np.uint32)
    for i in range(nonces):
        nonce = np.arange(i, items * nonces, nonces, dtype=np.uint32)
        hashes = digest(data.view(np.uint32), nonce)
        least, found = np.minimum(least, hashes), np.where(hashes < least, nonce, found)
    return np.stack([least, found], 1)


def ode(items, _data, steps):
    h, rho, u = 1 / 512, 10 + np.arange(items, dtype=np.float32) / 1024, np.ones((3, items), np.float32)

    def lorenz(point):
        x, y, z = point
        return np.stack([10 * (y - x), x * (rho - z) - y, x * y - z * 2.6666667])

    for _ in range(steps):
        a = lorenz(u)
        b = lorenz(u + h / 2 * a)
        c = lorenz(u + h / 2 * b)
        d = lorenz(u + h * c)
        u += (a + 2 * (b + c) + d) * 0.00032552084
    return u.T


def lennard_jones(_items, data, n):
    positions = np.ascontiguousarray(data.view(np.float64).reshape(n, 3).T)
    force = np.zeros_like(positions)
    for j in range(n):
        d = positions - positions[:, j, None]
        d -= 28 * np.rint(d / 28)
        r = d[0] * d[0] + d[1] * d[1] + d[2] * d[2]
        near = np.flatnonzero((r > 0) & (r < 6.25))
        a = 1 / r[near]
        b = a * a * a
        force[:, near] += d[:, near] * (a * b * (48 * b - 24))
    return force.T


def main(name, items, size, _row_bytes, source, target):
    kernels = {"mandelbrot": mandelbrot, "smith": smith, "search": search, "ode": ode, "lennardJones": lennard_jones}
    data = np.fromfile(source, np.uint8)
    start = time.process_time()
    rows = kernels[name](int(items), data, int(size))
    print(time.process_time() - start)
    rows.tofile(target)


main(*sys.argv[1:])
