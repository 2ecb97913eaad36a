package sandbox_test

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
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

// A failingTapeHost serves its transcript from a disk that fails after the last byte.
type failingTapeHost struct {
	*testHost
	err error
}

func (h failingTapeHost) Open(blob string) (io.ReaderAt, error) {
	if blob != "tape" {
		return h.testHost.Open(blob)
	}
	return h, nil
}

func (h failingTapeHost) ReadAt(p []byte, off int64) (int, error) {
	n, err := bytes.NewReader(h.blobs["tape"]).ReadAt(p, off)
	if err != nil {
		return n, h.err
	}
	return n, nil
}

func TestReplayTellsTrailingDataFromAFailedRead(t *testing.T) {
	wasm, recording := seekingGuest(), bytesOf(t, "testdata/1788ba84.transcript")
	errDisk := errors.New("the disk has failed")
	for want, tape := range map[string][]byte{
		"trailing data": append(slices.Clone(recording), 1),
		errDisk.Error(): recording,
	} {
		h, s := newHost(wasm), spec(wasm)
		h.blobs["tape"] = tape
		s.Record = true
		s.Replay = sandbox.Input{Blob: "tape", Size: int64(len(recording)) + 1}
		res := newEngine(t, false).Run(t.Context(), s, failingTapeHost{h, errDisk}, nil)
		if res.End == sandbox.Exited || !strings.Contains(res.Error, want) {
			t.Errorf("%+v, want an error that says %q", res, want)
		}
	}
}
