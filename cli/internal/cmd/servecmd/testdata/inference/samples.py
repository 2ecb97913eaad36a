"""The inputs that record.py and client.py share."""

import io
import pathlib

import numpy
import soundfile

HERE = pathlib.Path(__file__).parent
QUERY = "How many people live in Berlin?"
TEXTS = [
    "Berlin is well known for its museums.",
    "Berlin had a population of 3,520,031 registered inhabitants in an area of 891.82 square kilometers.",
    "Die Bevölkerung von Köln wächst. 北京是中国的首都。",
    "The state of Berlin has about 3.7 million residents, and its metropolitan area more than six million. " * 9,
    "ok",
]


def recordings(directory):
    """Returns audio files by name, made from the LibriVox clips in Debian's pocketsphinx-testdata."""
    clips = [soundfile.read(path)[0] for path in sorted(pathlib.Path(directory).rglob("sense_and_*.wav"))]
    pause = numpy.zeros(8_000)

    def encode(samples, rate, channels=1, **options):
        length = len(samples) * rate // 16_000
        samples = numpy.fft.irfft(numpy.fft.rfft(samples), length) * length / len(samples)
        out = io.BytesIO()
        soundfile.write(out, numpy.stack([samples] * channels, 1), rate, **options)
        return out.getvalue()

    long = numpy.concatenate([part for i in (0, 1, 2, 3, 4, 2, 0) for part in (clips[i], pause)])
    return {
        "short.wav": encode(clips[1], 16_000, format="WAV"),
        "stereo.mp3": encode(clips[3], 44_100, 2, format="MP3"),
        "wide.flac": encode(clips[4], 24_000, format="FLAC", subtype="PCM_24"),
        "long.flac": encode(long, 16_000, format="FLAC"),
    }
