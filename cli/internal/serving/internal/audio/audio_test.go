package audio

import (
	"bytes"
	"encoding/binary"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const rate = 16_000

func file(t testing.TB, name string) []byte {
	b, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// decode returns up to four seconds of a file.
func decode(b []byte) (samples []float64, err error) {
	r, err := NewReader(bytes.NewReader(b), rate)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	pcm, err := io.ReadAll(io.LimitReader(r, 8*rate))
	for word := range slices.Chunk(pcm, 2) {
		samples = append(samples, float64(int16(binary.LittleEndian.Uint16(word)))/(1<<15))
	}
	return samples, err
}

func tone(hertz float64, i, rate int) float64 {
	return math.Sin(2*math.Pi*hertz*float64(i)/float64(rate)) / 2
}

func TestWAVAndFLACGiveTheTone(t *testing.T) {
	for name, tolerance := range map[string]float64{
		"u8.wav": 0.02, "alaw.wav": 0.02, "ulaw.wav": 0.02, "s16.wav": 1e-4, "s24.wav": 1e-4, "f32.wav": 1e-4,
		"f64.wav": 1e-4, "s16.flac": 1e-4, "s24.flac": 1e-4,
	} {
		got, err := decode(file(t, name))
		if err != nil || len(got) != rate/20 {
			t.Fatalf("%s: got %d samples, %v", name, len(got), err)
		}
		for i := 50; i < len(got)-50; i++ { // The resampler's filter reaches beyond the ends.
			if want := tone(440, i, rate); math.Abs(got[i]-want) > tolerance {
				t.Fatalf("%s: sample %d is %v, want %v", name, i, got[i], want)
			}
		}
	}
}

func TestMP3SkipsTagsAndTheEncodersDelay(t *testing.T) {
	const falseFrames = "\xff\xfd\x90\x00\xff\xe3\x18\xc4"
	id3v2 := "ID3\x04\x00\x00\x00\x00\x00\x08" + falseFrames
	for name, trailer := range map[string]string{
		"mpeg1.mp3": "TAG" + falseFrames + strings.Repeat(" ", 117), "mpeg2.mp3": "APETAGEX" + falseFrames,
	} {
		got, err := decode([]byte(id3v2 + string(file(t, name)) + trailer))
		if err != nil || len(got) < rate/20 {
			t.Fatalf("%s: got %d samples, %v", name, len(got), err)
		}
		for i := 50; i < rate/20-50; i++ {
			if want := tone(440, i, rate); math.Abs(got[i]-want) > 0.03 {
				t.Fatalf("%s: sample %d is %v, want %v", name, i, got[i], want)
			}
		}
	}
}

func TestResamplerRemovesAliasesAndIgnoresBlockSizes(t *testing.T) {
	input := make([]float32, 44_100)
	for i := range input {
		input[i] = float32(tone(7000, i, 44_100) + tone(9000, i, 44_100))
	}
	resample := func(block int) (out []float32) {
		r, emit := newResampler(44_100, rate), func(v float32) { out = append(out, v) }
		for part := range slices.Chunk(input, block) {
			r.write(part, false, emit)
			if len(r.input) > block+2*int(r.radius) {
				t.Fatalf("the resampler holds %d samples", len(r.input))
			}
		}
		r.write(nil, true, emit)
		return out
	}
	got := resample(7)
	if len(got) != rate || !slices.Equal(got, resample(4096)) {
		t.Fatalf("got %d samples, which may depend on the block size", len(got))
	}
	for i := 50; i < rate-50; i++ {
		if want := tone(7000, i, rate); math.Abs(float64(got[i])-want) > 0.01 {
			t.Fatalf("sample %d is %v, want %v", i, got[i], want)
		}
	}
}

func patched(b []byte, at int, with ...byte) []byte {
	b = slices.Clone(b)
	copy(b[at:], with)
	return b
}

func TestStreamedWAVHasNoSize(t *testing.T) {
	if got, err := decode(patched(file(t, "u8.wav"), 40, 0, 0, 0, 0)); err != nil || len(got) != rate/20 {
		t.Errorf("got %d samples, %v", len(got), err)
	}
}

func TestInvalidFiles(t *testing.T) {
	t.Setenv("PATH", "")
	wav, flac := file(t, "u8.wav"), file(t, "s16.flac")
	for _, c := range []struct {
		want string
		file []byte
	}{
		{"not WAV, MP3, FLAC", nil},
		{"Ogg file: it needs ffmpeg", []byte("OggS and so on")},
		{"WAV file: it is truncated", wav[:30]},
		{"encoding 0x2", patched(wav, 20, 2)},
		{"65 channels", patched(wav, 22, 65)},
		{"rate is 0 Hz", patched(wav, 24, 0, 0)},
		{"rate is 1056576 Hz", patched(wav, 26, 0x10)},
		{"before their format", patched(wav, 12, 'x')},
		{"FLAC file: it is truncated", flac[:len(flac)-9]},
		{"checksum", patched(flac, len(flac)-1, ^flac[len(flac)-1])},
		{"no STREAMINFO", patched(flac, 4, 6)},
		{"MP3 file: it is truncated", []byte("ID3\x04\x00\x00\x7f\x7f\x7f\x7f")},
		{"changes too often", bytes.Repeat(slices.Concat(file(t, "mpeg1.mp3")[:417], file(t, "mpeg2.mp3")[:288]), 51)},
		{"MP3 file: it needs ffmpeg", file(t, "mpeg2.5.mp3")},
	} {
		if _, err := decode(c.file); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

func FuzzReader(f *testing.F) {
	for _, name := range []string{"alaw.wav", "s16.wav", "s24.wav", "f32.wav", "s16.flac", "mpeg1.mp3", "mpeg2.mp3"} {
		f.Add(file(f, name))
	}
	f.Setenv("PATH", "") // A process for each input would slow the fuzzer down.
	f.Fuzz(func(_ *testing.T, b []byte) { decode(b) })
}
