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

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// Device is what workers of a pool for replays open: none that computes.
const Device = "replay"

// A Case is a task that has ended, with all that its replay needs.
type Case struct {
	Job     record.Ref
	Terms   record.Job
	Body    record.Body // as the tenant sealed it
	Receipt record.Signed[record.Receipt]
	Params  record.Params // of the mesh
	Module  []byte
	Tape    []byte // the transcript
	// Secrets are those that the task had, by name: a transcript keeps none.
	Secrets map[string][]byte
	// Input opens an input of the job, each once, for a pool whose device computes: it then also holds
	// what was heard to the inputs, and to what the device answers here, which a processor can where
	// another computed. Nil means that the pool is one of Device.
	Input func(record.Blob) (io.ReaderAt, error)

	ending sandbox.Ending // as the transcript has it
	host   *replayHost
}

// A step checks one thing and says what it saw.
type step struct {
	name string
	do   func() (string, error)
}

// errHere is wrapped by what keeps a task from being replayed on this machine, and says nothing of
// its provider.
var errHere = errors.New("it cannot be replayed here")

// Replay runs the task again in a pool of Device, and checks transcript, terms and bill up
// to the first thing that does not hold. An error says that this could not be looked at.
func (c *Case) Replay(ctx context.Context, pool *sandbox.Pool) (ok bool, found []wire.Finding, err error) {
	c.host = &replayHost{module: c.Module, transcript: c.Tape, out: map[string]*replayOutput{}, input: c.input, inputs: map[string]io.ReaderAt{}}
	for _, s := range []step{
		{"transcript", c.root}, {"module", c.ran}, {"terms", c.asked},
		{"replay", func() (string, error) { return c.replay(ctx, pool) }},
		{"usage", c.used},
	} {
		said, err := s.do()
		switch {
		case errors.Is(err, errHere):
			return false, found, err
		case err != nil:
			return false, append(found, wire.Finding{Check: s.name, Detail: err.Error()}), nil
		}
		found = append(found, wire.Finding{Check: s.name, OK: true, Detail: said})
	}
	return true, found, nil
}

// Missing names a secret that the task had and the case has not; without it there is no
// replay.
func (c *Case) Missing() string {
	s, err := c.spec()
	if err != nil {
		return "" // which Replay says
	}
	for name := range s.Secrets {
		if _, ok := c.Secrets[name]; !ok {
			return name
		}
	}
	return ""
}

// Card returns the name of the card that computed for the task, "" where a processor did.
func (c *Case) Card() string {
	if d := c.Receipt.Value.Device; d.Backend != "cpu" && !d.Simulated {
		return d.Model
	}
	return ""
}

// input opens what a run knows by the beginning of its hash.
func (c *Case) input(name string) (io.ReaderAt, error) {
	for _, b := range c.Body.Blobs()[1:] {
		if c.Input != nil && strings.HasPrefix(b.Ref.String(), name) {
			return c.Input(b)
		}
	}
	return nil, fmt.Errorf("a replay has no blob %.20q", name)
}

// Left returns the BLAKE3 sums of the outputs that the replay has left, by the names that
// sandbox.Host.Create gets.
func (c *Case) Left() map[string][32]byte {
	sums := map[string][32]byte{}
	for name := range c.host.out {
		if name != sandbox.Transcript {
			sums[name] = c.host.sum(name)
		}
	}
	return sums
}

func (c *Case) root() (string, error) {
	root := c.Receipt.Value.Root
	if sum := record.Ref(blake3.Sum256(c.Tape)); sum != root {
		return "", fmt.Errorf("its root is %s, the receipt's %s", sum, root)
	}
	return fmt.Sprintf("%d bytes, root %.12s… as in the receipt", len(c.Tape), root), nil
}

func (c *Case) ran() (string, error) {
	head, err := c.header()
	r := c.Receipt.Value
	switch {
	case err != nil:
		return "", err
	case r.Module != c.Body.Module.Ref:
		return "", errors.New("the receipt is about another module than the job")
	case head.Module != sha256.Sum256(c.Module):
		return "", errors.New("the transcript is about other bytes")
	case head.Ran != r.Ran:
		return "", fmt.Errorf("the transcript was made by %s, the receipt says %s", head.Ran, r.Ran)
	}
	return fmt.Sprintf("%d bytes, as the job, the receipt and the transcript say", len(c.Module)), nil
}

func (c *Case) header() (transcript.Header, error) {
	_, head, err := transcript.NewReader(bytes.NewReader(c.Tape))
	return head, err
}

// spec is the run as it was recorded.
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

// asked checks that what ran is what the tenant asked for.
func (c *Case) asked() (string, error) {
	s, err := c.spec()
	if err == nil {
		err = differs(s, c.Terms, c.Body, c.Job, c.Receipt.Value.Shard, c.Params)
	}
	return "arguments, environment, inputs, limits and seed are the job's", err
}

func (c *Case) replay(ctx context.Context, pool *sandbox.Pool) (string, error) {
	s, err := c.spec()
	if err != nil {
		return "", err
	}
	s.Replay = sandbox.Input{Blob: tapeName, Size: int64(len(c.Tape))}
	s.Module = sandbox.Input{Blob: s.Module.Blob, Offset: s.Module.Offset, Size: int64(len(c.Module))}
	c.host.name = s.Module.Blob
	for name := range s.Secrets {
		s.Secrets[name] = c.Secrets[name]
	}
	res, err := pool.Execute(ctx, "replay", s, c.host)
	switch {
	case err != nil:
		return "", fmt.Errorf("%w: %v", errHere, err)
	case res.End == sandbox.TimedOut, res.End == sandbox.Cancelled:
		return "", fmt.Errorf("%w: %s", errHere, res.Error)
	case res.End == sandbox.Diverged, res.End == sandbox.BadModule:
		return "", errors.New(res.Error)
	}
	n, err := c.count()
	if err != nil {
		return "", err
	}
	how := ""
	if c.Input != nil {
		how = "; the inputs have these bytes, and the device's answers, computed again, are the same to the last bit"
		if n := n[transcript.State]; n > 0 {
			how += fmt.Sprintf(", as is all of its memory at %d times", n)
		}
	}
	if sum := c.host.sum(sandbox.Transcript); sum != [32]byte(c.Receipt.Value.Root) {
		return "", errors.New("the module heard the same and asked for something else")
	}
	device := n[transcript.Alloc] + n[transcript.Free] + n[transcript.Write] + n[transcript.Read] + n[transcript.Submit] + n[transcript.Wait] + n[transcript.Load]
	return fmt.Sprintf("%d reads of inputs and %d answers of the device led to the same requests at the same fuel%s", n[transcript.Input], device, how), nil
}

// count goes through a transcript that was replayed.
func (c *Case) count() (n map[transcript.Op]int, err error) {
	n = map[transcript.Op]int{}
	from, _, err := transcript.NewReader(bytes.NewReader(c.Tape))
	for err == nil {
		var e transcript.Event
		if e, err = from.Next(); errors.Is(err, io.EOF) {
			return n, nil
		}
		if n[e.Op]++; err == nil && e.Op == transcript.End {
			err = cbor.Unmarshal(e.Data, &c.ending)
		}
	}
	return n, err
}

func (c *Case) used() (string, error) {
	e, r := c.ending, c.Receipt.Value
	ended := record.Outcome{Exit: e.Exit, End: record.End(e.End)}
	u, work := r.Usage, record.Work(e.Work)+c.Params.GuestWork(e.Fuel)
	if b := r.Before; b != nil { // the transcript has all of the task, and the receipt what this lease did
		u.Fuel, u.FLOP, u.Bytes = u.Fuel+b.Fuel, u.FLOP+b.FLOP, u.Bytes+b.Bytes
		if u.Work += b.Work; u.Work == work-1 { // each part was rounded down
			u.Work = work
		}
	}
	for _, x := range [...]struct {
		what             string
		replayed, billed uint64
	}{
		{"exit code", uint64(ended.ExitCode()), uint64(r.ExitCode())}, {"end", uint64(e.End), uint64(r.End)}, {"fuel", e.Fuel, u.Fuel},
		{"FLOP", e.FLOP, u.FLOP}, {"bytes of kernels", e.Bytes, u.Bytes}, {"memory", e.Memory, u.Memory}, {"work", uint64(work), uint64(u.Work)},
	} {
		if x.replayed != x.billed {
			return "", fmt.Errorf("%s is %d, the receipt says %d", x.what, x.replayed, x.billed)
		}
	}
	return fmt.Sprintf("%d fuel and %d FLOP make the %v ms of work that were billed", e.Fuel, e.FLOP, work), nil
}
