package receipt

import (
	"math"
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func newKey(t testing.TB) identity.Key {
	t.Helper()
	k, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func sign[T record.Record](t testing.TB, k identity.Key, v T) record.Signed[T] {
	t.Helper()
	s, err := record.Sign(k, v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// The gateway must reject impossible receipts, because the ledger would pay for them.
func TestImpossibleReceiptIsRejected(t *testing.T) {
	node, gateway := newKey(t), newKey(t)
	device := record.Device{Model: "gpu", Speed: 2000}
	bid := sign(t, node, record.Bid{Device: device})
	c := Run{
		Lease: sign(t, gateway, record.Lease{Bid: bid, Job: record.Ref{1}, Shard: 3, Attempt: 2}),
		Terms: record.Job{Limits: record.Limits{Wall: 60_000}},
		Body: record.Body{
			Module: record.Blob{Ref: record.Ref{2}}, Inputs: []record.Input{{Blob: record.Blob{Ref: record.Ref{3}}}},
		},
		Took: 10_000,
	}
	honest := record.Receipt{Lease: c.Lease.Ref(), Job: record.Ref{1}, Shard: 3, Attempt: 2,
		Module: record.Ref{2}, Inputs: c.Body.InputsRef(),
		Outputs: record.Ref{4}, Device: device, End: record.Exited,
		Usage: record.Usage{Meter: record.CPUTime, Work: 20e9}}
	for name, tc := range map[string]struct {
		change func(*record.Receipt, *Run)
		ok     bool
	}{
		"honest":                               {func(*record.Receipt, *Run) {}, true},
		"small matmuls exceed the rated speed": {func(r *record.Receipt, _ *Run) { r.Usage.Work = 100e9 }, true},
		"a hundred times its speed":            {func(r *record.Receipt, _ *Run) { r.Usage.Work = 2000e9 }, false},
		"maximum uint64 work": {func(r *record.Receipt, _ *Run) {
			r.Usage.Work = math.MaxUint64
		}, false},
		"work after the limit": {func(r *record.Receipt, c *Run) {
			c.Took, r.Usage.Work = 3_600_000, 2000e9
		}, false},
		"slow device within the minimum speed": {func(r *record.Receipt, c *Run) {
			setSpeed(t, r, c, 1)
			r.Usage.Work = 9e9
		}, true},
		"slow device claims GPU speed": {func(r *record.Receipt, c *Run) {
			setSpeed(t, r, c, 1)
			r.Usage.Work = 11e9
		}, false},
		"a trusted GPU without a benchmark": {func(r *record.Receipt, c *Run) {
			setSpeed(t, r, c, 1)
			r.Usage.Work, c.AnySpeed = 100e9, true
		}, true},
		"rent that the lease does not set": {func(r *record.Receipt, _ *Run) {
			r.Usage.Wall, r.Usage.Idle, r.Usage.Rent = 9000, 9000, 1e9
		}, false},
		"rent for the whole run": {func(r *record.Receipt, c *Run) { setRent(t, r, c, 10_000) }, true},
		"rent for longer than the lease has lasted": {func(r *record.Receipt, c *Run) {
			setRent(t, r, c, 11_000)
		}, false},
		"a first attempt that resumed": {func(r *record.Receipt, c *Run) {
			l := c.Lease.Value
			l.Attempt = 1
			c.Lease = sign(t, gateway, l)
			r.Lease, r.Attempt, r.Before = c.Lease.Ref(), 1, &record.Usage{}
		}, false},
		"a clock that went back": {func(r *record.Receipt, c *Run) { c.Took = -5000 }, false},
		"another lease":          {func(r *record.Receipt, _ *Run) { r.Lease[0]++ }, false},
		"another shard":          {func(r *record.Receipt, _ *Run) { r.Shard++ }, false},
		"another module":         {func(r *record.Receipt, _ *Run) { r.Module[0]++ }, false},
		"other inputs":           {func(r *record.Receipt, _ *Run) { r.Inputs[0]++ }, false},
		"another device":         {func(r *record.Receipt, _ *Run) { r.Device.Speed++ }, false},
		"no end":                 {func(r *record.Receipt, _ *Run) { r.End = 0 }, false},
		"unknown end":            {func(r *record.Receipt, _ *Run) { r.End = 200 }, false},
		"no meter":               {func(r *record.Receipt, _ *Run) { r.Usage.Meter = 0 }, false},
		"no outputs": {func(r *record.Receipt, _ *Run) {
			r.Outputs = record.Ref{}
		}, false},
		"lost, so no outputs": {func(r *record.Receipt, _ *Run) {
			r.Outputs, r.End = record.Ref{}, record.NodeLost
		}, true},
		"cancelled without a request": {func(r *record.Receipt, _ *Run) {
			r.End = record.Cancelled
		}, false},
		"cancelled": {func(r *record.Receipt, c *Run) {
			r.End, c.Stopped = record.Cancelled, true
		}, true},
		"timeout before the limit": {func(r *record.Receipt, _ *Run) {
			r.End = record.TimedOut
		}, false},
		"timeout at the limit": {func(r *record.Receipt, c *Run) {
			r.End, c.Took = record.TimedOut, 60_000
		}, true},
	} {
		r, c := honest, c
		tc.change(&r, &c)
		if err := c.Check(r); (err == nil) != tc.ok || err != nil && !wire.Is(err, wire.Unverified) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// setSpeed rewrites the lease and the receipt for a device of the given speed.
func setSpeed(t *testing.T, r *record.Receipt, c *Run, speed uint32) {
	k := newKey(t)
	r.Device.Speed = speed
	l := c.Lease.Value
	l.Bid = sign(t, k, record.Bid{Device: r.Device})
	c.Lease = sign(t, k, l)
	r.Lease = c.Lease.Ref()
}

func TestInvalidManifestIsRejected(t *testing.T) {
	c := Run{Terms: record.Job{Limits: record.Limits{Output: 100}}}
	asked := c
	asked.Body.Record = true
	size := func(ref record.Ref) (int64, bool) { return int64(ref[0]), ref[0] != 0 }
	of := func(n byte) record.Blob { return record.Blob{Ref: record.Ref{n}, Size: uint64(n)} }
	files := func(names ...string) (m record.Manifest) {
		for _, n := range names {
			m.Outputs = append(m.Outputs, record.Output{Name: n, Blob: of(1)})
		}
		return m
	}
	for name, tc := range map[string]struct {
		m  record.Manifest
		ok bool
	}{
		"nothing":                             {record.Manifest{}, true},
		"files":                               {files("a", "b/c"), true},
		"log is exempt from the output limit": {record.Manifest{Stdout: of(100), Log: of(90)}, true},
		"twice":                               {files("a", "a"), false},
		"out of order":                        {files("b", "a"), false},
		"path traversal":                      {files("../a"), false},
		"absolute":                            {files("/etc/passwd"), false},
		"no name":                             {files(""), false},
		"the directory itself":                {files("."), false},
		"over the output limit":               {record.Manifest{Stdout: of(60), Stderr: of(41)}, false},
		"not uploaded":                        {record.Manifest{Stdout: record.Blob{Size: 5}}, false},
		"another size": {
			record.Manifest{Stdout: record.Blob{Ref: record.Ref{7}, Size: 8}}, false,
		},
		"half a key": {
			record.Manifest{Stdout: record.Blob{Ref: record.Ref{7}, Size: 7, Key: make([]byte, 16)}}, false,
		},
		"finite metric": {
			record.Manifest{Metrics: []record.Metric{{Name: "loss", Value: -0.5}}}, true,
		},
		"NaN metric": {
			record.Manifest{Metrics: []record.Metric{{Name: "loss", Value: math.NaN()}}}, false,
		},
		"infinite metric": {
			record.Manifest{Metrics: []record.Metric{{Name: "loss", Value: math.Inf(-1)}}}, false,
		},
		"error text too long": {record.Manifest{Error: strings.Repeat("x", maxError+1)}, false},
	} {
		if err := c.CheckManifest(tc.m, size); (err == nil) != tc.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
	m := record.Manifest{Stdout: of(100), Transcript: of(90)}
	if err := c.CheckManifest(m, size); err == nil {
		t.Error("accepted a transcript that the job did not request")
	}
	if err := asked.CheckManifest(m, size); err != nil {
		t.Errorf("a transcript that was asked for: %v", err)
	}
	m.Transcript.Size = maxTranscript + 1
	if err := asked.CheckManifest(m, func(record.Ref) (int64, bool) { return maxTranscript + 1, true }); err == nil {
		t.Error("accepted an oversized transcript")
	}
}

func TestHostileEvent(t *testing.T) {
	for name, tc := range map[string]struct {
		e  wire.LeaseEvent
		ok bool
	}{
		"stdout":          {wire.LeaseEvent{Channel: wire.Stdout, Data: make([]byte, MaxEventData)}, true},
		"oversized data":  {wire.LeaseEvent{Channel: wire.Stdout, Data: make([]byte, MaxEventData+1)}, false},
		"unknown channel": {wire.LeaseEvent{Channel: wire.Log + 1}, false},
		"long text":       {wire.LeaseEvent{Text: strings.Repeat("x", MaxText+1)}, false},
	} {
		if err := CheckEvent(tc.e); (err == nil) != tc.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// setRent gives the lease a rent, and makes the receipt claim it for the given milliseconds.
func setRent(t *testing.T, r *record.Receipt, c *Run, idle uint64) {
	l := c.Lease.Value
	l.Rent = 1e6
	c.Lease = sign(t, newKey(t), l)
	r.Lease, r.Usage.Wall = c.Lease.Ref(), idle
	r.Usage = r.Usage.WithRent(l.Rent, idle)
}
