package auditor

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/fxamacker/cbor/v2"
	"lukechampine.com/blake3"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// Device is the device name to configure for a pool that runs replays. The replay device computes nothing.
const Device = "replay"

// A Case holds everything that is needed to replay a finished task.
type Case struct {
	Job     record.Ref
	Terms   record.Job
	Body    record.Body // the job body that the tenant sealed
	Receipt record.Signed[record.Receipt]
	Params  record.Params // mesh parameters
	Module  []byte
	Tape    []byte // the transcript
	// Secrets holds the task's secrets by name. They are needed separately because a transcript omits them.
	Secrets map[string][]byte
	// Input opens one of the job's inputs, and is called once per input. Set it if the pool has a real device. The
	// replay then also checks the recorded reads against the inputs, and recomputes the device results. A CPU reproduces
	// those of other CPUs, and of exact kernels on exact GPUs. Leave Input nil if the pool uses the replay Device.
	Input func(record.Blob) (io.ReaderAt, error)

	ending sandbox.Ending // how the run ended, according to the transcript
	host   *replayHost
}

// A step is one check of a replay. It returns a description of what it found.
type step struct {
	name string
	do   func() (string, error)
}

// errLocal marks a failure of this machine to replay a task. It is not evidence against the provider.
var errLocal = errors.New("cannot replay the task on this machine")

// Replay runs the task again in pool and checks the transcript, the job's terms and the billed usage. It stops at the
// first failed check. An error means that the task could not be checked.
func (c *Case) Replay(ctx context.Context, pool *sandbox.Pool) (ok bool, found []wire.Finding, err error) {
	c.host = &replayHost{
		module: c.Module, transcript: c.Tape, out: map[string]*replayOutput{}, input: c.input,
		inputs: map[string]io.ReaderAt{},
	}
	for _, s := range []step{
		{"transcript", c.checkRoot}, {"module", c.checkModule}, {"terms", c.checkTerms},
		{"replay", func() (string, error) { return c.replay(ctx, pool) }},
		{"usage", c.checkUsage},
	} {
		detail, err := s.do()
		switch {
		case errors.Is(err, errLocal):
			return false, found, err
		case err != nil:
			return false, append(found, wire.Finding{Check: s.name, Detail: err.Error()}), nil
		}
		found = append(found, wire.Finding{Check: s.name, OK: true, Detail: detail})
	}
	return true, found, nil
}

// MissingSecret returns the name of a secret that the task used and c.Secrets lacks, or "" if there is none. A replay
// needs all of the task's secrets.
func (c *Case) MissingSecret() string {
	s, err := c.spec()
	if err != nil {
		return "" // Replay reports this error
	}
	for name := range s.Secrets {
		if _, ok := c.Secrets[name]; !ok {
			return name
		}
	}
	return ""
}

// GPUModel returns the model of the GPU that ran the task, or "" if it ran on a CPU.
func (c *Case) GPUModel() string {
	if d := c.Receipt.Value.Device; !(kernel.Info{Backend: d.Backend, Simulated: d.Simulated}).OnCPU() {
		return d.Model
	}
	return ""
}

// The input method opens a job input, given a prefix of its hash.
func (c *Case) input(name string) (io.ReaderAt, error) {
	for _, b := range c.Body.Blobs()[1:] {
		if c.Input != nil && strings.HasPrefix(b.Ref.String(), name) {
			return c.Input(b)
		}
	}
	return nil, fmt.Errorf("replay: unknown blob %.20q", name)
}

// OutputHashes returns the BLAKE3 hashes of the replay's outputs, keyed by the names passed to sandbox.Host.Create.
func (c *Case) OutputHashes() map[string][32]byte {
	sums := map[string][32]byte{}
	for name := range c.host.out {
		if name != sandbox.Transcript {
			sums[name] = c.host.sum(name)
		}
	}
	return sums
}

func (c *Case) checkRoot() (string, error) {
	root := c.Receipt.Value.Root
	if sum := record.Ref(blake3.Sum256(c.Tape)); sum != root {
		return "", fmt.Errorf("transcript root is %s, but the receipt says %s", sum, root)
	}
	return fmt.Sprintf("%d bytes, root %.12s… as in the receipt", len(c.Tape), root), nil
}

func (c *Case) checkModule() (string, error) {
	head, err := c.header()
	r := c.Receipt.Value
	switch {
	case err != nil:
		return "", err
	case r.Module != c.Body.Module.Ref:
		return "", errors.New("the receipt names a different module than the job")
	case head.Module != sha256.Sum256(c.Module):
		return "", errors.New("the transcript was recorded for a different module")
	case head.Ran != r.Ran:
		return "", fmt.Errorf("the transcript was recorded by engine version %s, but the receipt says %s",
			head.Ran, r.Ran)
	}
	return fmt.Sprintf("%d bytes; the job, the receipt and the transcript agree", len(c.Module)), nil
}

func (c *Case) header() (transcript.Header, error) {
	_, head, err := transcript.NewReader(bytes.NewReader(c.Tape))
	return head, err
}

// spec returns the run's specification as recorded in the transcript.
func (c *Case) spec() (s sandbox.Spec, err error) {
	head, err := c.header()
	if err != nil {
		return s, err
	}
	if err := cbor.Unmarshal(head.Spec, &s); err != nil {
		return s, fmt.Errorf("%w: %w", transcript.ErrFormat, err)
	}
	return s, nil
}

// checkTerms checks that the recorded run is the one the tenant requested.
func (c *Case) checkTerms() (string, error) {
	s, err := c.spec()
	if err == nil {
		err = checkSpec(s, c.Terms, c.Body, c.Job, c.Receipt.Value.Shard, c.Params)
	}
	return "arguments, environment, inputs, limits and seed match the job", err
}

func (c *Case) replay(ctx context.Context, pool *sandbox.Pool) (string, error) {
	s, err := c.spec()
	if err != nil {
		return "", err
	}
	s.Replay = sandbox.Input{Blob: transcriptBlob, Size: int64(len(c.Tape))}
	s.Module = sandbox.Input{Blob: s.Module.Blob, Offset: s.Module.Offset, Size: int64(len(c.Module))}
	c.host.name = s.Module.Blob
	for name := range s.Secrets {
		s.Secrets[name] = c.Secrets[name]
	}
	res, err := c.execute(ctx, pool, s)
	switch {
	case err != nil:
		return "", fmt.Errorf("%w: %v", errLocal, err)
	case res.End == sandbox.TimedOut, res.End == sandbox.Cancelled:
		return "", fmt.Errorf("%w: %s", errLocal, res.Error)
	case res.End == sandbox.Diverged, res.End == sandbox.BadModule:
		return "", errors.New(res.Error)
	}
	n, err := c.countEvents()
	if err != nil {
		return "", err
	}
	how := ""
	if c.Input != nil {
		how = "; the inputs match, and the recomputed device results are bit-identical"
		if n := n[transcript.State]; n > 0 {
			how += fmt.Sprintf(", as is all device memory at %d checkpoints", n)
		}
	}
	if sum := c.host.sum(sandbox.Transcript); sum != [32]byte(c.Receipt.Value.Root) {
		return "", errors.New("the module made different host calls in the replay than in the recorded run")
	}
	device := n[transcript.Alloc] + n[transcript.Free] + n[transcript.Write] + n[transcript.Read] +
		n[transcript.Submit] + n[transcript.Wait] + n[transcript.Load]
	return fmt.Sprintf("%d input reads and %d device results reproduced the same host calls at the same fuel%s",
		n[transcript.Input], device, how), nil
}

// countEvents counts the transcript's events by operation and stores its final event in c.ending.
func (c *Case) countEvents() (n map[transcript.Op]int, err error) {
	n = map[transcript.Op]int{}
	from, _, err := transcript.NewReader(bytes.NewReader(c.Tape))
	for err == nil {
		var e transcript.Event
		if e, err = from.Next(); errors.Is(err, io.EOF) {
			return n, nil
		}
		n[e.Op]++
		if err == nil && e.Op == transcript.End {
			err = cbor.Unmarshal(e.Data, &c.ending)
		}
	}
	return n, err
}

func (c *Case) checkUsage() (string, error) {
	e, r := c.ending, c.Receipt.Value
	ended := record.Outcome{Exit: e.Exit, End: record.End(e.End)}
	u, work := r.Usage, record.Work(e.Work)+c.Params.GuestWork(e.Fuel)
	// The task resumed from a snapshot. The transcript covers the whole task, but Usage covers only this lease.
	if b := r.Before; b != nil {
		u.Fuel, u.FLOP, u.Bytes = u.Fuel+b.Fuel, u.FLOP+b.FLOP, u.Bytes+b.Bytes
		// Allow for rounding: the work before and after the snapshot is rounded down separately.
		if u.Work += b.Work; u.Work == work-1 {
			u.Work = work
		}
	}
	for _, x := range [...]struct {
		what             string
		replayed, billed uint64
	}{
		{"exit code", uint64(ended.ExitCode()), uint64(r.ExitCode())}, {"end", uint64(e.End), uint64(r.End)},
		{"fuel", e.Fuel, u.Fuel},
		{"FLOP", e.FLOP, u.FLOP}, {"kernel bytes", e.Bytes, u.Bytes}, {"memory", e.Memory, u.Memory},
		{"work", uint64(work), uint64(u.Work)},
	} {
		if x.replayed != x.billed {
			return "", fmt.Errorf("%s is %d in the replay, but %d in the receipt", x.what, x.replayed, x.billed)
		}
	}
	return fmt.Sprintf("%d fuel and %d FLOP account for the %v ms of work billed", e.Fuel, e.FLOP, work), nil
}

// The execute method runs the replay. A job without retention gets a worker of its own, which is erased afterwards.
func (c *Case) execute(ctx context.Context, pool *sandbox.Pool, s sandbox.Spec) (sandbox.Result, error) {
	if !c.Terms.NoRetention {
		return pool.Execute(ctx, "replay", s, c.host)
	}
	name := "replay/" + c.Receipt.Ref().String()
	res, err := pool.Execute(ctx, name, s, c.host)
	return res, errors.Join(err, pool.Erase(name))
}
