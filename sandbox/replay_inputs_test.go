package sandbox_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// A preemptibleServer is a Host that sends service requests and a preemption notice.
type preemptibleServer struct {
	*savingHost
	requests chan sandbox.Request
	leave    chan time.Duration
}

func (c preemptibleServer) Requests() <-chan sandbox.Request { return c.requests }
func (c preemptibleServer) Leave() <-chan time.Duration      { return c.leave }

// TestReplayCoversExternalInputs replays a run that restored a checkpoint, answered a request and got a preemption
// notice. All three are external inputs, and changing any byte of the transcript must be detected.
func TestReplayCoversExternalInputs(t *testing.T) {
	g := printing(1, strings.Repeat(".", 32)) // the buffer is at address 16
	g.imports = append(g.imports, imp{"mesh_job_v1", "checkpoint", []byte{vi32, vi32}, nil},
		imp{"mesh_job_v1", "restore", []byte{vi32, vi32}, []byte{vi32}},
		imp{"mesh_job_v1", "next_request", []byte{vi32, vi32}, []byte{vi32}}, imp{
			"mesh_job_v1", "respond", []byte{vi32, vi32}, nil,
		},
		imp{"mesh_job_v1", "preempt_notice", nil, []byte{vi64}})
	g.code = do(i32(16), i32(8), call(2), drop, i32(24), i32(8), call(3), drop, i32(24), i32(8), call(4),
		i32(32), call(5), []byte{0x37, 3, 0}, g.code, i32(24), i32(8), call(1))
	wasm := g.wasm()
	p, auditor := openPool(t, sandbox.Config{}), openPool(t, sandbox.Config{Device: device.Replay})
	run := func(request string, kept []byte) preemptibleServer {
		h, s := preemptibleServer{
			&savingHost{testHost: newHost(wasm)}, make(chan sandbox.Request, 1), make(chan time.Duration, 1),
		}, spec(wasm)
		h.requests <- sandbox.Request{Body: []byte(request), Answer: make(chan []byte, 1)}
		h.leave <- time.Minute
		h.blobs["shot"], s.Limits.Wall = kept, 600_000
		s.Record, s.Every, s.Resume = true, 1, sandbox.Input{Blob: "shot", Size: int64(len(kept))}
		if res, err := p.Execute(t.Context(), "alice", s, h); err != nil || res.End != sandbox.Exited {
			t.Fatalf("%+v, %v", res, err)
		}
		return h
	}
	first := run("which is", nil)
	was := run("asked it", first.snapshots[0].bytes)
	recording := []byte(was.out(sandbox.Transcript))
	if out := was.out("stdout"); !strings.HasPrefix(out, "which isasked it") {
		t.Fatalf("stdout = %q, want the checkpoint and the request", out)
	}
	is, err := replay(t, auditor, wasm, recording)
	if err != nil || is.out("stdout") != was.out("stdout") || is.out(sandbox.Transcript) != string(recording) {
		t.Fatalf("replay printed %q, want %q; error %v", is.out("stdout"), was.out("stdout"), err)
	}
	for name, tc := range map[string]struct {
		op     transcript.Op
		tamper func(*transcript.Event)
		want   string
	}{
		"checkpoint": {transcript.Restore, func(e *transcript.Event) { e.Data[0]++ }, "output"},
		"a request": {
			transcript.Request, func(e *transcript.Event) { e.Data[0]++ },
			"respond: the request differs from the recorded one",
		},
		"preemption notice": {transcript.Notice, func(e *transcript.Event) { e.Value++ }, "output"},
	} {
		if _, err := replay(t, auditor, wasm, forge(t, recording, tc.op, tc.tamper)); err == nil ||
			!strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s is forged: replay = %v, want %q", name, err, tc.want)
		}
	}
	for i := range recording {
		changed := slices.Clone(recording)
		changed[i] ^= 1
		if h, err := replay(t, auditor, wasm, changed); err == nil && h.out(sandbox.Transcript) == string(recording) {
			t.Errorf("changing byte %d of the transcript was not detected", i)
		}
	}
}
