package sandbox_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// An earlier release drops the fields of a header that it does not know, and then reports that the replay diverged.
func TestTranscriptHeaderOmitsTheProvidersSettings(t *testing.T) {
	const lastFieldOfFirstRelease = 14
	wasm := seekingGuest()
	h, s := newHost(wasm), spec(wasm)
	s.Record = true
	s.Every = 1 << 60
	s.MaxSnapshot = 1 << 40
	s.SaveLast = true
	s.DeviceRequests = true
	if res := newEngine(t, false).Run(t.Context(), s, h, nil); res.End != sandbox.Exited {
		t.Fatalf("%+v", res)
	}
	_, header, err := transcript.NewReader(strings.NewReader(h.out(sandbox.Transcript)))
	if err != nil {
		t.Fatal(err)
	}
	var fields map[int]cbor.RawMessage
	if err := cbor.Unmarshal(header.Spec, &fields); err != nil {
		t.Fatal(err)
	}
	if keys := slices.Sorted(maps.Keys(fields)); slices.Max(keys) > lastFieldOfFirstRelease {
		t.Errorf("the header has the fields %v", keys)
	}
}

// The test file must not be regenerated, because it stands for data that users have already stored.
func TestTranscriptWithSaveLastReplays(t *testing.T) {
	wasm, recording := seekingGuest(), bytesOf(t, "testdata/1788ba84.transcript")
	for name, tc := range map[string]struct {
		change func(*sandbox.Spec)
		want   sandbox.End
	}{
		"as recorded":          {func(s *sandbox.Spec) { s.SaveLast = true }, sandbox.Exited},
		"without SaveLast":     {func(*sandbox.Spec) {}, sandbox.Exited},
		"with other arguments": {func(s *sandbox.Spec) { s.Args = []string{"other"} }, sandbox.Diverged},
	} {
		h, s := newHost(wasm), spec(wasm)
		h.blobs["transcript"] = recording
		s.Record = true
		s.Replay = sandbox.Input{Blob: "transcript", Size: int64(len(recording))}
		tc.change(&s)
		res := newEngine(t, false).Run(t.Context(), s, h, nil)
		reproduced := h.out(sandbox.Transcript) == string(recording)
		if res.End != tc.want || reproduced != (tc.want == sandbox.Exited) {
			t.Errorf("%s: %+v; the transcript was reproduced: %v", name, res, reproduced)
		}
	}
}
