//go:build slow

package node_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"lukechampine.com/blake3"

	"idlemesh/gpu/device"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
	"idlemesh/sandbox/transcript"
)

// TestKilledSteps kills providers at random moments while their tasks are taking periodic snapshots. The task must
// resume from its last snapshot, and the new lease must be paid only for the remaining work. The task's outputs, fuel
// and transcript must equal those of an uninterrupted run. Set IDLEMESH_KILLS to choose the number of kills.
//
// Slow: It builds a Go guest, and repeatedly kills provider processes in real time.
func TestKilledSteps(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a guest")
	}
	t.Parallel()
	kills, err := strconv.Atoi(os.Getenv("IDLEMESH_KILLS"))
	if err != nil {
		kills = 1
	}
	s := newCluster(t)
	var providers []*process
	for _, floor := range []string{"0.040", "0.045"} {
		p := s.newProcess(roleEnv+"=provider", floorEnv+"="+floor, saveEnv+"=1ms")
		s.start(p)
		providers = append(providers, p)
	}
	c := s.client()
	if _, err := c.Deposit(t.Context(), c.ID(), 500*record.Credit, "test"); err != nil {
		t.Fatal(err)
	}
	wasm := sandboxtest.Example(t, "primes", "-buildmode=c-shared")
	for i := range kills + 1 {
		sig := syscall.SIGKILL
		if i == kills { // the last round tests a graceful shutdown
			sig = syscall.SIGTERM
		}
		in, err := c.Submit(t.Context(), client.Request{
			Module: wasm, Args: []string{"3000000"}, Retries: 10, MaxTotal: record.Credit, Record: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		r := s.killOnce(c, in.Job, providers, sig)
		if r.Before == nil || r.Before.Fuel == 0 || r.Usage.Fuel == 0 {
			t.Errorf("the task did not resume from a snapshot: %+v, before %+v", r.Usage, r.Before)
			continue
		}
		checkUndisturbed(t, c, wasm, r, "there are 216816\n")
		checkPaidOnce(t, c, r)
	}
	s.verify()
}

// killOnce sends the given signal to a job's provider at a random moment and restarts the provider. It returns the
// job's receipt.
func (s *cluster) killOnce(
	c *client.Client, job record.Ref, providers []*process, sig syscall.Signal,
) (r record.Receipt) {
	s.t.Helper()
	left := 3 + rand.IntN(20)
	for e, err := range c.Watch(s.t.Context(), job, true) {
		if err != nil {
			s.t.Fatal(err)
		}
		switch {
		case e.Kind == wire.Said && left > 0:
			if left--; left == 0 {
				i := slices.IndexFunc(providers, func(p *process) bool { return p.key.ID() == e.Node })
				providers[i].end(sig)
				s.start(providers[i])
			}
		case e.Kind == wire.Settled:
			r = e.Receipt.Value
		case e.Kind == wire.Ended && e.Reason != record.Finished:
			s.t.Fatalf("ended %v, %v", e.Reason, e.Err)
		}
	}
	return r
}

// TestKilledWithGateway kills a task's provider and its gateway together. The restarted gateway still has the task's
// snapshot, and the next lease resumes from it.
//
// Slow: It kills node processes, and waits for their timeouts in real time.
func TestKilledWithGateway(t *testing.T) {
	t.Parallel()
	s := newCluster(t)
	first := s.newProcess(roleEnv+"=provider", floorEnv+"=0.040", saveEnv+"=1ms")
	s.start(first)
	c := s.client()
	if _, err := c.Deposit(t.Context(), c.ID(), 500*record.Credit, "test"); err != nil {
		t.Fatal(err)
	}
	g := slow
	// Make the steps expensive, so that a billing error of ten steps exceeds the tolerance of checkPaidOnce.
	g.Steps, g.Saves, g.Spin = 30, true, 40_000_000
	wasm := g.Wasm()
	in, err := c.Submit(t.Context(), client.Request{Module: wasm, Retries: 10, MaxTotal: record.Credit, Record: true})
	if err != nil {
		t.Fatal(err)
	}
	for e, err := range c.Watch(t.Context(), in.Job, true) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Kind == wire.Progress && e.Done >= 10 {
			break
		}
	}
	s.gate.end(syscall.SIGKILL)
	first.end(syscall.SIGKILL)
	s.start(s.gate)
	s.start(s.newProcess(roleEnv+"=provider", floorEnv+"=0.040", saveEnv+"=1ms"))
	c = s.client()
	var r record.Receipt
	for e, err := range c.Watch(t.Context(), in.Job, false) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Kind == wire.Settled {
			r = e.Receipt.Value
		}
	}
	if r.Before == nil || r.Before.Fuel == 0 || r.Attempt != 2 {
		t.Fatalf("the task did not resume from a snapshot: %+v, before %+v", r.Usage, r.Before)
	}
	checkUndisturbed(t, c, wasm, r, g.Says)
	checkPaidOnce(t, c, r)
	s.verify()
}

// checkPaidOnce checks that the task's leases together were paid for exactly the work that was done.
func checkPaidOnce(t *testing.T, c *client.Client, r record.Receipt) {
	t.Helper()
	last := map[record.Ref]record.Work{} // last voucher of each lease; vouchers are cumulative
	for row, err := range c.Query(t.Context(), wire.QueryRequest{Job: r.Job}) {
		if err != nil {
			t.Fatal(err)
		}
		e, err := record.Open[record.Entry](row.Entry)
		if err != nil {
			t.Fatal(err)
		}
		switch x := e.Value; {
		case x.Voucher != nil:
			last[x.Voucher.Value.Lease] = x.Voucher.Value.Work
		case x.Settle != nil:
			last[x.Settle.Voucher.Value.Lease] = x.Settle.Voucher.Value.Work
		}
	}
	var paid record.Work
	for _, w := range last {
		paid += w
	}
	const µcredit = 12e6 // tolerance for rounding: roughly the amount of work that costs one µcredit in this test
	done := r.Before.Work + r.Usage.Work
	if paid > done || paid+µcredit < done {
		t.Errorf("%v of work was paid, %v was done", paid, done)
	}
}

// checkUndisturbed checks that interrupting a task did not change its result. It replays the task from start to
// finish, and compares the fuel, transcript and stdout with those of the real run. Stdout must also end with the
// given suffix.
func checkUndisturbed(t *testing.T, c *client.Client, wasm []byte, r record.Receipt, end string) {
	t.Helper()
	m, err := c.Manifest(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	read := func(b record.Blob) []byte {
		var out bytes.Buffer
		if err := c.Read(t.Context(), b, 0, &out, nil); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	h := &replayHost{blobs: map[string][]byte{"tape": read(m.Transcript)}, outs: map[string]*bytes.Buffer{}}
	_, head, err := transcript.NewReader(bytes.NewReader(h.blobs["tape"]))
	if err != nil {
		t.Fatal(err)
	}
	var spec sandbox.Spec
	if err := cbor.Unmarshal(head.Spec, &spec); err != nil {
		t.Fatal(err)
	}
	h.blobs[spec.Module.Blob] = wasm
	spec.Replay = sandbox.Input{Blob: "tape", Size: int64(len(h.blobs["tape"]))}
	pool := sandbox.NewPool(sandbox.Config{Device: device.Replay, Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- pool.Run(ctx) }()
	res, err := pool.Execute(ctx, "auditor", spec, h)
	cancel()
	<-done
	if err != nil {
		t.Fatal(err)
	}
	if got := r.Usage.Fuel + r.Before.Fuel; got != res.Usage.Fuel {
		t.Errorf("%d fuel in all leases, undisturbed it is %d", got, res.Usage.Fuel)
	}
	if sum := blake3.Sum256(h.outs[sandbox.Transcript].Bytes()); sum != [32]byte(r.Root) {
		t.Error("the transcript is not that of an undisturbed run")
	}
	if out := string(read(m.Stdout)); out != h.outs["stdout"].String() || !strings.HasSuffix(out, end) {
		t.Errorf("stdout %q", out)
	}
}

// A replayHost is the sandbox.Host for checkUndisturbed's replay.
type replayHost struct {
	blobs map[string][]byte
	outs  map[string]*bytes.Buffer
}

func (h *replayHost) Open(name string) (io.ReaderAt, error) {
	if b, ok := h.blobs[name]; ok {
		return bytes.NewReader(b), nil
	}
	return nil, fmt.Errorf("no blob %s", name)
}

func (h *replayHost) Create(name string) (io.WriteCloser, error) {
	h.outs[name] = &bytes.Buffer{}
	return nopCloser{h.outs[name]}, nil
}

func (*replayHost) Event(sandbox.Event) {}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }
