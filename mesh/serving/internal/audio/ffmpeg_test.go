package audio

import (
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// encoded returns three seconds of a tone in the format of a file name.
func encoded(t *testing.T, name, flags string) []byte {
	if _, err := exec.LookPath("ffmpeg"); err != nil {
		t.Skip("needs ffmpeg")
	}
	path := filepath.Join(t.TempDir(), name)
	args := strings.Fields("-v error -f lavfi -i aevalsrc=sin(2*PI*440*t)/2:d=3 " + flags)
	if out, err := exec.Command("ffmpeg", append(args, path)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// secondsOfTone returns for how long the samples hold the tone of the test files, in any phase.
func secondsOfTone(samples []float64) (seconds float64) {
	const block = rate / 200
	for part := range slices.Chunk(samples, block) {
		var re, im float64
		for i, x := range part {
			sin, cos := math.Sincos(2 * math.Pi * 440 * float64(i) / rate)
			re, im = re+x*cos, im+x*sin
		}
		if 2*math.Hypot(re, im)/block > 0.25 {
			seconds += float64(block) / rate
		}
	}
	return seconds
}

func TestRecordingsOfPhonesAndBrowsers(t *testing.T) {
	for name, flags := range map[string]string{
		"memo.m4a": "", "lossless.m4a": "-c:a alac", "safari.mp4": "-movflags empty_moov -frag_duration 500000",
		"video.mp4": "-f lavfi -i color=s=16x16:d=3", "chrome.webm": "-live 1", "voice.opus": "-ac 2", "vorbis.ogg": "",
		"raw.aac": "", "phone.mp3": "-ar 8000",
	} {
		if got, err := decode(encoded(t, name, flags)); err != nil || math.Abs(secondsOfTone(got)-3) > 0.02 {
			t.Errorf("%s: %.3f s, %v", name, secondsOfTone(got), err)
		}
	}
	joined := slices.Concat(file(t, "mpeg1.mp3"), file(t, "mpeg2.5.mp3"), encoded(t, "a.mp3", ""))
	if got, err := decode(joined); err != nil || math.Abs(secondsOfTone(got)-3.1) > 0.02 {
		t.Errorf("joined MP3 files: %.3f s, %v", secondsOfTone(got), err)
	}
}

func TestTruncatedRecordingsAreRefused(t *testing.T) {
	for name, flags := range map[string]string{"a.m4a": "", "b.m4a": "-movflags faststart", "c.webm": ""} {
		b := encoded(t, name, flags)
		if _, err := decode(b[:len(b)/2]); err == nil || !strings.Contains(err.Error(), "file: ffmpeg: ") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMP3MayChangeItsRate(t *testing.T) {
	got, err := decode(slices.Concat(file(t, "mpeg1.mp3"), file(t, "mpeg2.mp3"), file(t, "mpeg1.mp3")))
	if err != nil || math.Abs(secondsOfTone(got)-0.15) > 0.011 {
		t.Errorf("%.3f s, %v", secondsOfTone(got), err)
	}
}
