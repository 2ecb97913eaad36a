//go:build slow

package audio

import (
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// Slow: It starts ffmpeg several times for each format.
func TestRecordingsOfPhonesAndBrowsers(t *testing.T) {
	const opposite = "-af pan=stereo|c0=c0|c1=-1*c0"
	for name, flags := range map[string]string{
		"memo.m4a": "", "lossless.m4a": "-c:a alac", "safari.mp4": "-movflags empty_moov -frag_duration 500000",
		"video.mp4": "-f lavfi -i color=s=16x16:d=3", "chrome.webm": "-live 1", "voice.opus": "-ac 2", "vorbis.ogg": "",
		"raw.aac": "", "phone.mp3": "-ar 8000", "dictation.wma": "", "mac.aiff": "", "memo.caf": "", "layer2.mp2": "",
		"adpcm.wav": "-c:a adpcm_ms", "film.mkv": "-c:a ac3 -af pan=5.1|c2=2*c0", "broadcast.ts": "",
		"old.avi": "-f lavfi -i color=s=16x16:d=3", "opposite.wav": opposite, "opposite.flac": opposite,
		"opposite.mp3": opposite, "opposite.m4a": opposite,
	} {
		tolerance := 0.02
		if name == "dictation.wma" { // The codec loses the first frame.
			tolerance = 0.06
		}
		if got, err := decode(encoded(t, name, flags)); err != nil || math.Abs(secondsOfTone(got)-3) > tolerance {
			t.Errorf("%s: %.3f s, %v", name, secondsOfTone(got), err)
		}
	}
	joined := slices.Concat(file(t, "mpeg1.mp3"), file(t, "mpeg2.5.mp3"), encoded(t, "a.mp3", ""))
	if got, err := decode(joined); err != nil || math.Abs(secondsOfTone(got)-3.1) > 0.02 {
		t.Errorf("joined MP3 files: %.3f s, %v", secondsOfTone(got), err)
	}
}

// Slow: It starts ffmpeg several times for each case.
func TestLostAudioIsNamed(t *testing.T) {
	half := func(b []byte) []byte { return b[:len(b)/2] }
	private := filepath.Join(t.TempDir(), "private.mp3")
	if err := os.WriteFile(private, encoded(t, "a.mp3", ""), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		want string
		file []byte
	}{
		{"^$", encoded(t, "a.mp4", "-f lavfi -i color=s=16x16:d=3")},
		{"^audio track 2; [^\n]*$", encoded(t, "a.mp4", "-map 0 -map 0")},
		{"^audio tracks 2 to 3; ", encoded(t, "a.mkv", "-map 0 -map 0 -map 0")},
		{"^error: .*M4A file: ffmpeg: moov atom", half(encoded(t, "a.m4a", ""))},
		{"^damaged or missing audio|^error: .*ffmpeg: ", half(encoded(t, "a.m4a", "-movflags faststart"))},
		{"^damaged or missing audio", half(encoded(t, "a.webm", ""))},
		{"^error: .*no audio track", encoded(t, "a.mp4", "-f lavfi -i color=s=16x16:d=1 -an")},
		{"^error: the format is not WAV", []byte("text")},
		{"^error: ", []byte("#EXTM3U\n#EXT-X-TARGETDURATION:3\n#EXTINF:3,\nfile:" + private + "\n#EXT-X-ENDLIST\n")},
	} {
		if got := omissions(c.file); !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
