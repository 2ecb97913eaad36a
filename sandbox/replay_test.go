package sandbox_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// replay replays a transcript. The Host serves only the module, the transcript and any extra inputs. Extra inputs are
// passed as alternating blob names and contents.
func replay(t testing.TB, p *sandbox.Pool, wasm, recording []byte, inputs ...string) (*testHost, error) {
	t.Helper()
	_, head, err := transcript.NewReader(bytes.NewReader(recording))
	if err != nil {
		return nil, err
	}
	var s sandbox.Spec
	if err := cbor.Unmarshal(head.Spec, &s); err != nil {
		return nil, err
	}
	s.Module = sandbox.Input{Blob: s.Module.Blob, Size: int64(len(wasm))}
	s.Replay = sandbox.Input{Blob: "tape", Size: int64(len(recording))}
	h := newHost(nil)
	h.blobs = map[string][]byte{s.Module.Blob: wasm, "tape": recording}
	for i := 0; i < len(inputs); i += 2 {
		h.blobs[inputs[i]] = []byte(inputs[i+1])
	}
	res, err := p.Execute(t.Context(), "auditor", s, h)
	if err == nil && res.End == sandbox.Diverged {
		err = errors.New(res.Error)
	}
	return h, err
}

// forge returns a copy of a transcript in which the callback has modified the first event of the given kind.
func forge(t *testing.T, recording []byte, op transcript.Op, tamper func(*transcript.Event)) []byte {
	t.Helper()
	from, head, err := transcript.NewReader(bytes.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	w, err := transcript.NewWriter(&b, head)
	if err != nil {
		t.Fatal(err)
	}
	told := false
	for {
		e, err := from.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if e.Op == op && !told {
			tamper(&e)
			told = true
		}
		if err := w.Write(e); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil || !told {
		t.Fatal(told, err)
	}
	return b.Bytes()
}
