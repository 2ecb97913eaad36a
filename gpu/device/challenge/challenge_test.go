package challenge_test

import (
	"errors"
	"slices"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/challenge"
	"idlemesh/gpu/kernel"
)

func session(t testing.TB, quota uint64) kernel.Device {
	t.Helper()
	d, err := device.Open("cpu", quota)
	if err != nil {
		t.Fatal(err)
	}
	s := d.Session(0, kernel.Reference{})
	t.Cleanup(func() { s.Close(); d.Close() })
	return s
}

// run performs a test that opens the first and the last row.
func run(t testing.TB, dev kernel.Device, spec challenge.Spec) challenge.Transcript {
	t.Helper()
	p, err := challenge.NewProver(dev, spec)
	if err != nil {
		t.Fatal(err)
	}
	ask := func(s challenge.Step) challenge.Answer {
		a, err := p.Answer(s)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	x := challenge.Transcript{Spec: spec, ComputeSeed: 1<<40 + 7, ScanSeed: 9, Opened: []uint32{0, spec.Rows - 1}}
	x.Root = ask(challenge.Step{Phase: challenge.Compute, Seed: x.ComputeSeed}).Root
	if spec.Keep {
		x.Root = ask(challenge.Step{Phase: challenge.Scan, Seed: x.ScanSeed}).Root
	}
	x.Openings = ask(challenge.Step{Phase: challenge.Open, Rows: x.Opened}).Openings
	return x
}

func TestOnlyTheCommittedAnswerVerifies(t *testing.T) {
	for _, spec := range []challenge.Spec{{Rows: 768}, {Rows: 768, Keep: true}} {
		honest := run(t, session(t, spec.Bytes()), spec)
		if err := honest.Verify(); err != nil {
			t.Fatalf("%+v: %v", spec, err)
		}
		for name, change := range map[string]func(*challenge.Transcript){
			"another seed":    func(x *challenge.Transcript) { x.ComputeSeed++ },
			"another root":    func(x *challenge.Transcript) { x.Root[0]++ },
			"another row":     func(x *challenge.Transcript) { x.Opened = []uint32{256, 511} },
			"another kind":    func(x *challenge.Transcript) { x.Keep = !x.Keep },
			"missing opening": func(x *challenge.Transcript) { x.Openings = x.Openings[:1] },
			"short leaf":      func(x *challenge.Transcript) { x.Openings[0].Leaf = nil },
			"short path":      func(x *challenge.Transcript) { x.Openings[0].Path = nil },
		} {
			x := honest
			x.Openings = slices.Clone(x.Openings)
			change(&x)
			if !errors.Is(x.Verify(), challenge.ErrWrong) {
				t.Errorf("%+v with %s verifies", spec, name)
			}
		}
	}
}

// An aliasing device pretends to have more memory than it has: its last allocation returns the one before.
type aliasing struct {
	kernel.Device
	last kernel.Buffer
}

func (d *aliasing) Alloc(size uint64) (b kernel.Buffer, err error) {
	if size != challenge.RowStep*challenge.RowBytes || d.last != 5 {
		d.last, err = d.Device.Alloc(size)
	}
	return d.last, err
}

func TestOverwrittenRowsAreFound(t *testing.T) {
	spec := challenge.Spec{Rows: 4096 + challenge.RowStep, Keep: true}
	x := run(t, &aliasing{Device: session(t, spec.Bytes())}, spec)
	if err := x.Verify(); !errors.Is(err, challenge.ErrWrong) {
		t.Errorf("the overwritten first row: %v", err)
	}
	x.Opened = x.Opened[1:]
	x.Openings = x.Openings[1:]
	if x.Verify() != nil {
		t.Errorf("the intact last row: %v", x.Verify())
	}
}

func TestProverRejectsBadRequests(t *testing.T) {
	dev := session(t, 0)
	for _, spec := range []challenge.Spec{{}, {Rows: 100}, {Rows: 2 * challenge.MaxRows}, {Rows: 1 << 20, Keep: true}} {
		if _, err := challenge.NewProver(session(t, 64<<20), spec); err == nil {
			t.Errorf("%+v was accepted", spec)
		}
	}
	for _, rows := range [][]uint32{nil, {256}, make([]uint32, challenge.Samples+1)} {
		p, err := challenge.NewProver(dev, challenge.Spec{Rows: 256})
		if err != nil {
			t.Fatal(err)
		}
		for i, s := range []challenge.Step{{Phase: challenge.Open, Rows: []uint32{0}}, {Phase: challenge.Compute},
			{Phase: challenge.Compute}, {Phase: challenge.Scan}, {Phase: challenge.Open, Rows: rows}, {Phase: 4}} {
			if _, err := p.Answer(s); (err == nil) != (i == 1) {
				t.Errorf("step %d with rows %v: %v", i, rows, err)
			}
		}
	}
}

// BenchmarkVerify measures what one challenge costs the gateway.
func BenchmarkVerify(b *testing.B) {
	x := run(b, session(b, 0), challenge.Spec{Rows: 256, Keep: true})
	x.Opened, x.Openings = slices.Repeat(x.Opened, challenge.Samples/2), slices.Repeat(x.Openings, challenge.Samples/2)
	for b.Loop() {
		if err := x.Verify(); err != nil {
			b.Fatal(err)
		}
	}
}
