"""Writes images.zip: small files of every kind, each with the pixels that transformers reads from it through Pillow."""

import io
import zipfile
from pathlib import Path

import numpy
from PIL import Image, ImageOps

y, x = numpy.indices((11, 19))
rgba = Image.fromarray(numpy.stack([13 * x, 25 * y, 255 * (x > y), 255 - x * y], -1).astype("uint8"))
rgb = rgba.convert("RGB")


def oriented(n):
    exif = Image.Exif()
    exif.endian = "<>"[n % 2]
    exif[0x10F], exif[0x112] = "maker", n
    return {"exif": exif}


FILES = {f"exif{n}.jpeg": (rgb, oriented(n)) for n in range(1, 9)} | {
    "444.jpeg": (rgb, {"subsampling": 0}), "422.jpeg": (rgb, {"subsampling": 1}), "grey.jpeg": (rgb.convert("L"), {}),
    "progressive.jpeg": (rgb, {"progressive": True}), "cmyk.jpeg": (rgb.convert("CMYK"), {}),
    "exif.png": (rgb, oriented(6)), "alpha.png": (rgba, {}), "grey.png": (rgba.convert("LA"), {}),
    "palette.png": (rgb.quantize(16), {"transparency": 3}), "bits.png": (rgb.convert("1"), {}),
    "exif.webp": (rgb, oriented(8)), "alpha.webp": (rgba, {}), "lossless.webp": (rgba, {"lossless": True}),
    "animated.gif": (rgb.quantize(16), {"transparency": 3, "save_all": True, "append_images": [rgb.convert("1")]}),
}
with zipfile.ZipFile(Path(__file__).with_name("images.zip"), "w") as archive:
    for name, (image, options) in FILES.items():
        file = io.BytesIO()
        image.save(file, name.split(".")[1], **options)
        upright = ImageOps.exif_transpose(Image.open(file)).convert("RGBA")
        pixels = Image.alpha_composite(Image.new("RGBA", upright.size, "white"), upright).convert("RGB").tobytes()
        archive.writestr(zipfile.ZipInfo(f"files/{name}"), file.getvalue(), zipfile.ZIP_DEFLATED)
        archive.writestr(zipfile.ZipInfo(f"pixels/{name}"), pixels, zipfile.ZIP_DEFLATED)
