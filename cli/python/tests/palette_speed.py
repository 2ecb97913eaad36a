"""Times the encoder of pictures on one core, with a batch of 64 normalised images of 224 by 224 pixels."""

import statistics
import timeit

import numpy as np
from idlemesh._remote import palette

if __name__ == "__main__":
    pixels = np.random.default_rng(0).integers(256, size=(64, 3, 224, 224)).astype(np.float32)
    mean, std = np.float32([[0.485, 0.456, 0.406], [0.229, 0.224, 0.225]])[:, :, None, None]
    batch = (pixels / 255 - mean) / std
    codes, tables, _ = palette.encode(batch)
    seconds = statistics.median(timeit.repeat(lambda: palette.encode(batch), number=1, repeat=21))
    print(f"{batch.nbytes / seconds / 1e6:.0f} MB/s, {(codes.nbytes + tables.nbytes) / batch.nbytes:.3f} of the bytes")
