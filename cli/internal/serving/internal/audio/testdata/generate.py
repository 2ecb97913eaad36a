"""Writes a twentieth of a second of a 440 Hz tone in each format, with soundfile 0.14.0. Run it in this directory."""

import numpy
import soundfile

for name, rate, channels, options in [
    ("u8.wav", 8_000, 1, {"subtype": "PCM_U8"}),
    ("alaw.wav", 8_000, 1, {"subtype": "ALAW"}),
    ("ulaw.wav", 8_000, 1, {"subtype": "ULAW"}),
    ("s16.wav", 16_000, 2, {"format": "RF64"}),
    ("s24.wav", 11_025, 3, {"format": "WAVEX", "subtype": "PCM_24"}),
    ("f32.wav", 22_050, 1, {"subtype": "FLOAT"}),
    ("f64.wav", 8_000, 1, {"subtype": "DOUBLE"}),
    ("s16.flac", 44_100, 2, {}),
    ("s24.flac", 96_000, 1, {"subtype": "PCM_24"}),
    ("mpeg1.mp3", 44_100, 2, {}),
    ("mpeg2.mp3", 16_000, 1, {}),
    ("mpeg2.5.mp3", 8_000, 1, {}),
]:
    tone = 0.5 * numpy.sin(2 * numpy.pi * 440 * numpy.arange(rate // 20) / rate)
    soundfile.write(name, numpy.stack([tone] * channels, 1), rate, **options)
