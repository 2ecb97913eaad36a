package gateway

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
	c := evidence{
		lease: sign(t, gateway, record.Lease{Bid: bid, Job: record.Ref{1}, Shard: 3, Attempt: 2}),
		terms: record.Job{Limits: record.Limits{Wall: 60_000}},
		body: record.Body{
			Module: record.Blob{Ref: record.Ref{2}}, Inputs: []record.Input{{Blob: record.Blob{Ref: record.Ref{3}}}},
		},
		took: 10_000,
	}
	honest := record.Receipt{Lease: c.lease.Ref(), Outcome: record.Outcome{Job: record.Ref{1}, Shard: 3, Attempt: 2,
		Module: record.Ref{2}, Inputs: c.body.InputsRef(),
		Outputs: record.Ref{4}, Device: device, End: record.Exited,
		Usage: record.Usage{Meter: record.CPUTime, Work: 20e9}}}
	for name, tc := range map[string]struct {
		change func(*record.Receipt, *evidence)
		ok     bool
	}{
		"honest":                               {func(*record.Receipt, *evidence) {}, true},
		"small matmuls exceed the rated speed": {func(r *record.Receipt, _ *evidence) { r.Usage.Work = 100e9 }, true},
		"a hundred times its speed":            {func(r *record.Receipt, _ *evidence) { r.Usage.Work = 2000e9 }, false},
		"maximum uint64 work": {func(r *record.Receipt, _ *evidence) {
			r.Usage.Work = math.MaxUint64
		}, false},
		"work after the limit": {func(r *record.Receipt, c *evidence) {
			c.took, r.Usage.Work = 3_600_000, 2000e9
		}, false},
		"slow device within the minimum speed": {func(r *record.Receipt, c *evidence) {
			setSpeed(t, r, c, 1)
			r.Usage.Work = 9e9
		}, true},
		"slow device claims GPU speed": {func(r *record.Receipt, c *evidence) {
			setSpeed(t, r, c, 1)
			r.Usage.Work = 11e9
		}, false},
		"rent that the lease does not set": {func(r *record.Receipt, _ *evidence) {
			r.Usage.Wall, r.Usage.Idle, r.Usage.Rent = 9000, 9000, 1e9
		}, false},
		"rent for the whole run": {func(r *record.Receipt, c *evidence) { setRent(t, r, c, 10_000) }, true},
		"rent for longer than the lease has lasted": {func(r *record.Receipt, c *evidence) {
			setRent(t, r, c, 11_000)
		}, false},
		"a first attempt that resumed": {func(r *record.Receipt, c *evidence) {
			l := c.lease.Value
			l.Attempt = 1
			c.lease = sign(t, gateway, l)
			r.Lease, r.Attempt, r.Before = c.lease.Ref(), 1, &record.Usage{}
		}, false},
		"a clock that went back": {func(r *record.Receipt, c *evidence) { c.took = -5000 }, false},
		"another lease":          {func(r *record.Receipt, _ *evidence) { r.Lease[0]++ }, false},
		"another shard":          {func(r *record.Receipt, _ *evidence) { r.Shard++ }, false},
		"another module":         {func(r *record.Receipt, _ *evidence) { r.Module[0]++ }, false},
		"other inputs":           {func(r *record.Receipt, _ *evidence) { r.Inputs[0]++ }, false},
		"another device":         {func(r *record.Receipt, _ *evidence) { r.Device.Speed++ }, false},
		"no end":                 {func(r *record.Receipt, _ *evidence) { r.End = 0 }, false},
		"unknown end":            {func(r *record.Receipt, _ *evidence) { r.End = 200 }, false},
		"no meter":               {func(r *record.Receipt, _ *evidence) { r.Usage.Meter = 0 }, false},
		"no outputs": {func(r *record.Receipt, _ *evidence) {
			r.Outputs = record.Ref{}
		}, false},
		"lost, so no outputs": {func(r *record.Receipt, _ *evidence) {
			r.Outputs, r.End = record.Ref{}, record.NodeLost
		}, true},
		"cancelled without a request": {func(r *record.Receipt, _ *evidence) {
			r.End = record.Cancelled
		}, false},
		"cancelled": {func(r *record.Receipt, c *evidence) {
			r.End, c.stop = record.Cancelled, true
		}, true},
		"timeout before the limit": {func(r *record.Receipt, _ *evidence) {
			r.End = record.TimedOut
		}, false},
		"timeout at the limit": {func(r *record.Receipt, c *evidence) {
			r.End, c.took = record.TimedOut, 60_000
		}, true},
	} {
		r, c := honest, c
		tc.change(&r, &c)
		if err := c.check(r); (err == nil) != tc.ok || err != nil && !wire.Is(err, wire.Unverified) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// setSpeed rewrites the lease and the receipt for a device of the given speed.
func setSpeed(t *testing.T, r *record.Receipt, c *evidence, speed uint32) {
	k := newKey(t)
	r.Device.Speed = speed
	l := c.lease.Value
	l.Bid = sign(t, k, record.Bid{Device: r.Device})
	c.lease = sign(t, k, l)
	r.Lease = c.lease.Ref()
}

func TestInvalidManifestIsRejected(t *testing.T) {
	c := evidence{terms: record.Job{Limits: record.Limits{Output: 100}}}
	asked := c
	asked.body.Record = true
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
		if err := c.checkManifest(tc.m, size); (err == nil) != tc.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
	m := record.Manifest{Stdout: of(100), Transcript: of(90)}
	if err := c.checkManifest(m, size); err == nil {
		t.Error("accepted a transcript that the job did not request")
	}
	if err := asked.checkManifest(m, size); err != nil {
		t.Errorf("a transcript that was asked for: %v", err)
	}
	m.Transcript.Size = maxTranscript + 1
	if err := asked.checkManifest(m, func(record.Ref) (int64, bool) { return maxTranscript + 1, true }); err == nil {
		t.Error("accepted an oversized transcript")
	}
}

func TestHostileEvent(t *testing.T) {
	for name, tc := range map[string]struct {
		e  wire.LeaseEvent
		ok bool
	}{
		"stdout":          {wire.LeaseEvent{Channel: wire.Stdout, Data: make([]byte, maxEventData)}, true},
		"oversized data":  {wire.LeaseEvent{Channel: wire.Stdout, Data: make([]byte, maxEventData+1)}, false},
		"unknown channel": {wire.LeaseEvent{Channel: wire.Log + 1}, false},
		"long text":       {wire.LeaseEvent{Text: strings.Repeat("x", maxText+1)}, false},
	} {
		if err := checkEvent(tc.e); (err == nil) != tc.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A watcher's queue is limited in bytes and in events, and reading from it frees space.
func TestWatcherQueueIsBounded(t *testing.T) {
	e := &subscriber{queue: make(chan *wire.JobEvent, maxQueued)}
	for range 100 {
		e.put(&wire.JobEvent{Data: make([]byte, maxEventData)})
	}
	if n := len(e.queue); n != maxQueuedBytes/maxEventData {
		t.Errorf("%d events are queued", n)
	}
	e.bytes.Add(-int64(len((<-e.queue).Data)))
	if e.put(&wire.JobEvent{Data: make([]byte, maxEventData)}); len(e.queue) != maxQueuedBytes/maxEventData {
		t.Error("no room after a read")
	}
	for range 2 * maxQueued {
		e.put(&wire.JobEvent{})
	}
	if len(e.queue) != maxQueued {
		t.Errorf("%d events are queued", len(e.queue))
	}
}

// setRent gives the lease a rent, and makes the receipt claim it for the given milliseconds.
func setRent(t *testing.T, r *record.Receipt, c *evidence, idle uint64) {
	l := c.lease.Value
	l.Rent = 1e6
	c.lease = sign(t, newKey(t), l)
	r.Lease, r.Usage.Wall = c.lease.Ref(), idle
	r.Usage = r.Usage.WithRent(l.Rent, idle)
}
