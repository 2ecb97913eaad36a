package executor

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"math"
	"slices"
	"strings"

	"lukechampine.com/blake3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Create implements sandbox.Host. Outputs are encrypted before they reach the disk.
func (r *run) Create(name string) (io.WriteCloser, error) {
	if name == sandbox.Events && r.chain != nil {
		return chainEvents{r.chain}, nil
	}
	if name == sandbox.Events {
		return &eventsOutput{run: r}, nil
	}
	if name == sandbox.Snapshot {
		return &snapshotOutput{output: r.createBlob(name)}, nil
	}
	return r.createBlob(name), nil
}

// createBlob returns an output that encrypts what is written to it under a new key, and streams it into the blob store.
func (r *run) createBlob(name string) *output {
	var key [32]byte
	rand.Read(key[:])
	in, out := io.Pipe()
	o := &output{run: r, name: name, key: key, pipe: out, plain: blob.Encrypt(key, out), done: make(chan stored, 1)}
	if name == sandbox.Transcript {
		o.sum = blake3.New(len(r.root), nil)
		o.plain = io.MultiWriter(o.sum, o.plain)
	}
	// The tenant pays for output written before a cancellation, so cancelling the run must not abort this write. The
	// write cannot hang, because the sandbox always closes the output.
	ctx := context.WithoutCancel(r.ctx)
	go func() {
		ref, n, err := r.ex.env.Blobs.Put(ctx, in)
		in.CloseWithError(err)
		o.done <- stored{ref, n, err}
	}()
	return o
}

type output struct {
	*run
	name  string
	key   [32]byte
	pipe  *io.PipeWriter
	plain io.Writer
	sum   *blake3.Hasher // set only for the transcript
	done  chan stored
}

type stored struct {
	ref  record.Ref
	size int64
	err  error
}

func (o *output) Write(b []byte) (int, error) {
	o.l.CountWritten(len(b))
	return o.plain.Write(b)
}

// CloseWrite implements sandbox.HalfCloser.
func (o *output) CloseWrite() { o.pipe.Close() }

// Close returns once the output is stored.
func (o *output) Close() error {
	o.pipe.Close()
	s := <-o.done
	if s.err == nil && o.name == sandbox.Reply { // It is deleted as soon as its caller has it.
		o.reply = record.Blob{Ref: s.ref, Size: uint64(s.size), Key: o.key[:]}
		return nil
	}
	if s.err == nil && s.size > 0 {
		s.err = o.ex.erasures.AddOutput(o.l.Job, s.ref)
	}
	if s.err == nil && o.name != sandbox.Snapshot {
		o.hold(record.Blob{Ref: s.ref})
	}
	if s.err == nil && strings.HasPrefix(o.name, "out/") {
		o.early.add(s.ref, s.size)
	}
	if s.err == nil {
		o.mu.Lock()
		b := record.Blob{Ref: s.ref, Size: uint64(s.size), Key: o.key[:]}
		if o.name == sandbox.Snapshot { // a snapshot is not an output, and may be incomplete
			o.written = b
		} else {
			o.outputs[o.name] = b
		}
		if o.sum != nil {
			o.sum.Sum(o.root[:0])
		}
		o.mu.Unlock()
	}
	return s.err
}

// The manifest method returns the sealed list of the task's outputs.
func (ex *Executor) manifest(r *run, l *lease.Lease, res sandbox.Result) ([]byte, error) {
	m := record.Manifest{Stdout: r.outputs["stdout"], Stderr: r.outputs["stderr"],
		Log: r.outputs["log"], Error: res.Error,
		Transcript: r.outputs[sandbox.Transcript], Unsaved: r.unsaved, Trace: r.commitment(res.Trace)}
	// A module without a step function saves its own state with guest.Checkpoint, which a checker cannot verify.
	if r.chain != nil {
		m.Requests = r.chain.oweRequests(math.MaxUint64)
	} else if res.Trace != nil && res.Trace.Stepped {
		m.Snapshots = r.listed
	}
	for name, b := range r.outputs {
		if rest, ok := strings.CutPrefix(name, "out/"); ok {
			m.Outputs = append(m.Outputs, record.Output{Name: rest, Blob: b})
		}
	}
	slices.SortFunc(m.Outputs, func(a, b record.Output) int { return cmp.Compare(a.Name, b.Name) })
	for _, x := range res.Metrics {
		if math.IsNaN(x.Value) || math.IsInf(x.Value, 0) {
			continue // gateways reject non-finite metrics
		}
		m.Metrics = append(m.Metrics, record.Metric(x))
	}
	return ex.sealManifest(l, m)
}

// sealManifest encrypts a manifest for the tenant, the job's gateways and any keepers that audit the job.
func (ex *Executor) sealManifest(l *lease.Lease, m record.Manifest) ([]byte, error) {
	plain, err := record.Encode(m)
	if err != nil {
		return nil, err
	}
	gateways := []record.NodeID{l.Supervisor().ID}
	if l.Job.Value.Replicated() {
		gateways = l.Job.Value.Gateways()
	}
	to := append([]record.PublicKey{l.Job.Key}, ex.env.Mesh().GatewayKeys(gateways)...)
	// In a dispute, both this node and the judging keepers must be able to read the manifest.
	if judges := ex.env.Mesh().Judges(l.Job.Value); len(judges) > 0 {
		to = append(append(to, ex.env.Key.PublicKey()), judges...)
	}
	return ex.env.Sealer.Seal(plain, wire.SealManifest, to...)
}
