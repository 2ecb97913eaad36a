package whisper

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/internal/onnxgraph"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// In the test model, tokens 4 to 29 are the letters a to z.
const letterA, letterB, end, timestamp = 4, 5, 56, 65

func newSession(t *testing.T) (*Session, modeltest.Files) {
	files := modeltest.Pipeline(t, "whisper")
	b := &onnxgraph.Builder{Checkpoint: new(onnxgraph.Checkpoint)}
	if err := b.Add(must(files.Open("model.safetensors"))); err != nil {
		t.Fatal(err)
	}
	m := must(New(b, must(ParseConfig(files["config.json"], files["generation_config.json"])),
		must(hftokenizer.Read(bytes.NewReader(files["tokenizer.json"])))))
	return must(m.NewSession(files.Device(t))), files
}

// chirp returns the audio from which the expected logits were computed.
func chirp() (pcm []byte) {
	for i := range 40_000 {
		pcm = binary.LittleEndian.AppendUint16(pcm, uint16(i*i/7%20_000-10_000))
	}
	return pcm
}

func TestLogitsMatchTransformers(t *testing.T) {
	s, files := newSession(t)
	var want struct {
		Tokens []int32
		Logits []float32
	}
	if err := json.Unmarshal(files["expected.json"], &want); err != nil {
		t.Fatal(err)
	}
	if err := s.encode(chirp()); err != nil {
		t.Fatal(err)
	}
	for i, got := range must(s.decoder.logits(0, want.Tokens...)) {
		if !(math.Abs(float64(got-want.Logits[i])) < 1e-4) {
			t.Fatalf("logit %d is %v, want %v", i, got, want.Logits[i])
		}
	}
}

func TestImprobableTextIsDecodedAgainAndRepeatably(t *testing.T) {
	s, _ := newSession(t)
	q := protocol.Speech{PCM: chirp(), Language: "de", Prompt: "abc"}
	first := must(s.Transcribe(q))
	if again := must(s.Transcribe(q)); first.Temperature < 0.999 || first.Language != "de" || first.Samples == 0 ||
		!reflect.DeepEqual(first, again) {
		t.Errorf("got %+v and then %+v, want the same transcript at the highest temperature", first, again)
	}
}

func TestInvalidRequests(t *testing.T) {
	s, _ := newSession(t)
	for want, q := range map[string]protocol.Speech{
		"length of the audio": {PCM: make([]byte, 2*Window+2)},
		"temperature":         {PCM: chirp(), Temperature: float32(math.NaN())},
		`no language "xx"`:    {PCM: chirp(), Language: "xx"},
		"has 12 tokens":       {PCM: chirp(), Prompt: strings.Repeat("a", 12)},
	} {
		if _, err := s.Transcribe(q); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestTimestampRules(t *testing.T) {
	v := vocabulary{End: end, NoTimestamps: timestamp - 1, Suppress: []int32{letterB}}
	for name, c := range map[string]struct{ generated, allowed, forbidden []int32 }{
		"start":   {nil, []int32{timestamp, timestamp + 50}, []int32{letterA, end, timestamp + 51}},
		"opened":  {[]int32{timestamp + 9}, []int32{letterA, end}, []int32{letterB, end + 1, timestamp + 20}},
		"in text": {[]int32{timestamp + 9, letterA}, []int32{letterA, timestamp + 10}, []int32{timestamp + 9}},
		"closed": {[]int32{timestamp, letterA, timestamp + 9}, []int32{end, timestamp + 9},
			[]int32{letterA, timestamp + 8}},
	} {
		logits := make([]float32, timestamp+positions+1)
		logits[letterA], logits[end] = 10, 10
		v.constrain(logits, c.generated)
		for want, ids := range map[bool][]int32{true: c.allowed, false: c.forbidden} {
			for _, id := range ids {
				if got := logits[id] >= 0; got != want {
					t.Errorf("%s: token %d is allowed: %v, want %v", name, id, got, want)
				}
			}
		}
	}
	logits := make([]float32, timestamp+positions+1)
	logits[letterA] = 5 // The timestamps are less probable one by one, but not together.
	v.constrain(logits, []int32{timestamp, letterA})
	if argmax(logits) != timestamp+1 {
		t.Errorf("got token %d, want the first timestamp that is allowed", argmax(logits))
	}
}

func TestSampleFollowsTheSoftmax(t *testing.T) {
	var counts [3]int
	rng := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		counts[sample([]float32{-math.MaxFloat32, 0, float32(math.Log(3)) / 2}, 0.5, rng)]++
	}
	if counts[0] != 0 || math.Abs(float64(counts[2])-7500) > 200 {
		t.Errorf("got %d, want about 0, 2500 and 7500", counts)
	}
}

func TestUnfinishedSegmentIsLeftForTheNextWindow(t *testing.T) {
	s, _ := newSession(t)
	const step, length = Window / positions, 100 * Window / positions
	for _, c := range []struct {
		tokens                 []int32
		segments, end, samples int
	}{
		{[]int32{timestamp, letterA, timestamp + 10}, 1, 10 * step, length},
		{[]int32{timestamp, letterA, timestamp + 10, timestamp + 12}, 1, 10 * step, 10 * step},
		{[]int32{timestamp, letterA, timestamp + 10, timestamp + 12, letterB}, 1, 10 * step, 10 * step},
		{[]int32{timestamp, letterA, timestamp + 10, timestamp + 12, letterB, timestamp + 900}, 2, length, length},
		{[]int32{timestamp, letterA}, 1, length, length},
	} {
		got := protocol.Transcript{Samples: length}
		if err := s.split(&got, c.tokens); err != nil || len(got.Segments) != c.segments || got.Samples != c.samples ||
			got.Segments[c.segments-1].End != c.end || got.Segments[0].Text != "a" {
			t.Errorf("%d: got %+v, %v", c.tokens, got, err)
		}
	}
}
