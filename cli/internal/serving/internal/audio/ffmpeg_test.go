package audio

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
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

// omissions returns the error of a file, or else what was ignored.
func omissions(b []byte) string {
	r, err := NewReader(bytes.NewReader(b), rate)
	if err == nil {
		defer r.Close()
		_, err = io.Copy(io.Discard, r)
	}
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(r.Ignored(), "\n")
}

func TestRecordingKeepsItsTimeline(t *testing.T) {
	for name, flags := range map[string]string{
		"gap.webm": `-af asetpts=PTS+gte(T\,1)/TB -t 3`,
		"late.mp4": "-f lavfi -i color=s=16x16:d=3 -af asetpts=PTS+1/TB -t 3",
	} {
		got, err := decode(encoded(t, name, flags))
		if err != nil || math.Abs(float64(len(got))/rate-3) > 0.05 || math.Abs(secondsOfTone(got)-2) > 0.1 {
			t.Errorf("%s: %d samples with %.3f s of tone, %v", name, len(got), secondsOfTone(got), err)
		}
	}
}

func TestHarmlessErrorsOfFFmpeg8(t *testing.T) {
	var log ffmpegLog
	fmt.Fprint(&log, "[opus @ 0x7f15e816a5f0] [error] Error parsing Opus packet header.\n",
		"[flv @ 0x1] [error] Application provided invalid, non monotonically increasing dts to muxer in stream 0\n")
	if got := log.omissions(); got != nil {
		t.Errorf("got %q", got)
	}
	fmt.Fprint(&log, "[aist#0:0/opus @ 0x1] [dec:opus @ 0x2] [error] Error submitting packet to decoder\n")
	if got := log.omissions(); len(got) != 1 {
		t.Errorf("a lost packet gives %q", got)
	}
}

// flvStream returns a stream with a tag of one sample at each of the given times.
func flvStream(times ...time.Duration) []byte {
	b := make([]byte, 13)
	for _, at := range times {
		ms := at.Milliseconds()
		b = append(b, 8, 0, 0, 3, byte(ms>>16), byte(ms>>8), byte(ms), byte(ms>>24), 0, 0, 0, 0x3a, 1, 1, 0, 0, 0, 14)
	}
	return b
}

func TestSilenceFromTimestampsIsBounded(t *testing.T) {
	const late = maxSilence + time.Hour
	f := flvReader{in: bufio.NewReader(bytes.NewReader(flvStream(0, late, 0, late+time.Second)))}
	for err := error(nil); err == nil; {
		_, err = f.decode(nil)
	}
	if !f.closedGap || f.position < flvRate || f.position > flvRate+4 {
		t.Errorf("got %d samples; a gap was closed: %t", f.position, f.closedGap)
	}
}

func FuzzFFmpegOutput(f *testing.F) {
	f.Add(flvStream(0, time.Second), "[info]   Stream #0:1(und): Audio: aac\n")
	f.Fuzz(func(t *testing.T, stream []byte, messages string) {
		var log ffmpegLog
		fmt.Fprint(&log, messages)
		r := flvReader{in: bufio.NewReader(bytes.NewReader(stream))}
		for range 100 {
			if block, _ := r.decode(nil); len(block) > len(r.buffer) || len(log.omissions()) > 2 {
				t.Fatalf("a block has %d samples", len(block))
			}
		}
	})
}

func TestMP3MayChangeItsRate(t *testing.T) {
	got, err := decode(slices.Concat(file(t, "mpeg1.mp3"), file(t, "mpeg2.mp3"), file(t, "mpeg1.mp3")))
	if err != nil || math.Abs(secondsOfTone(got)-0.15) > 0.011 {
		t.Errorf("%.3f s, %v", secondsOfTone(got), err)
	}
}
