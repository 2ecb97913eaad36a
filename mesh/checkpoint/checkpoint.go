// Package checkpoint turns the snapshot of an unfinished task into outputs, on the tenant's machine.
//
// It is separate from package client, which does not depend on the sandbox. Its functions are safe for concurrent use.
package checkpoint

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

// ErrOpaque is returned by Export for the checkpoint that a module without a step function wrote itself.
var ErrOpaque = errors.New("only its module can read a checkpoint from guest.Checkpoint")

// ErrIncomplete is wrapped by the error of Export if the module has failed. The manifest then has what it has written.
var ErrIncomplete = errors.New("the module could not write its outputs")

// Export returns the outputs of a task as of a snapshot from Client.Checkpoints: its streams, its files under /out, and
// what the module's write_outputs function adds to them. That function runs in the given pool, which needs a
// device only if the function runs kernels.
//
// Export downloads the snapshot and the module, but only the inputs that the function reads. The outputs exist only in
// the client's cache, where Client.Read finds them until Discard is called.
func Export(
	ctx context.Context, c *client.Client, pool *sandbox.Pool, job wire.JobInfo, shard uint32, s record.Snapshot,
	progress func(int64),
) (record.Manifest, error) {
	h := &exportHost{ctx: ctx, client: c, files: taskspec.NewFiles(c.Cache()), missing: map[string]record.Blob{}}
	defer h.files.Close()
	spec, err := h.stage(job, shard, s, progress)
	if err != nil {
		return record.Manifest{}, err
	}
	res, err := pool.Execute(ctx, "export", spec, h)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return record.Manifest{}, errors.Join(err, Discard(c, h.manifest))
	}
	for _, m := range res.Metrics {
		h.manifest.Metrics = append(h.manifest.Metrics, record.Metric(m))
	}
	h.manifest.Snapshots = []record.Snapshot{s}
	if res.End != sandbox.Exited || res.Exit != 0 {
		why := cmp.Or(res.Error, strings.TrimSpace(h.lastWords), fmt.Sprint("exit code ", res.Exit))
		err = fmt.Errorf("%w: %s", ErrIncomplete, why)
	}
	return h.manifest, err
}

// Discard removes the outputs of Export, and the snapshot that they came from, from the client's cache.
func Discard(c *client.Client, m record.Manifest) error {
	refs := []record.Ref{m.Stdout.Ref, m.Stderr.Ref, m.Log.Ref}
	for _, o := range m.Outputs {
		refs = append(refs, o.Blob.Ref)
	}
	for _, s := range m.Snapshots {
		refs = append(refs, s.Blob.Ref)
	}
	_, err := c.Cache().Erase(refs...)
	return err
}

// An exportHost is the sandbox.Host of one Export call, whose context it holds.
type exportHost struct {
	ctx       context.Context
	client    *client.Client
	files     *taskspec.Files
	missing   map[string]record.Blob // the job's blobs that have not been downloaded, by their names in the Spec
	manifest  record.Manifest
	lastWords string // the last write to stderr
}

// stage downloads what every export needs, and returns its Spec.
func (h *exportHost) stage(
	job wire.JobInfo, shard uint32, s record.Snapshot, progress func(int64),
) (spec sandbox.Spec, _ error) {
	if err := h.client.Fetch(h.ctx, s.Blob, progress); err != nil {
		return spec, err
	}
	at, err := h.files.Read(s.Blob)
	if err != nil {
		return spec, err
	}
	_, state, err := snapshot.NewReader(io.NewSectionReader(at, 0, int64(s.Blob.Size)))
	if err != nil {
		return spec, wire.Refuse(wire.Unverified, "checkpoint: "+err.Error())
	}
	if state.Guest > 0 {
		return spec, ErrOpaque
	}
	body, err := h.client.Body(h.ctx, job.Terms)
	if err != nil {
		return spec, err
	}
	for _, b := range body.Blobs() {
		h.missing[h.files.Register(b).Blob] = b
	}
	for _, in := range body.Inputs {
		if !in.Dir {
			continue
		}
		if err := h.client.Fetch(h.ctx, in.Blob, nil); err != nil { // The Spec lists the directory's files.
			return spec, err
		}
	}
	task := taskspec.Task{Job: record.Signed[record.Job]{Value: job.Terms}, Body: body, Shard: shard, Time: job.Created}
	if spec, err = h.files.Spec(task, h.client.Mesh().Value.Params); err != nil {
		return spec, err
	}
	spec.Env["MESH_JOB"] = job.Job.JobID()
	spec.Resume, spec.Export = h.files.Register(s.Blob), true
	spec.Limits.Wall, spec.Limits.Fuel = 0, 0 // The task may have used up both.
	if job.Terms.IsDurable() {
		// The outputs may be several times the snapshot's size, because a snapshot leaves out pages of zeros. A
		// service's state may also have outgrown the job's limit.
		const zerosFactor = 4
		spec.Limits.Output = max(spec.Limits.Output, zerosFactor*s.Blob.Size)
	}
	return spec, nil
}

// Open implements sandbox.Host.
func (h *exportHost) Open(name string) (io.ReaderAt, error) {
	if err := h.client.Fetch(h.ctx, h.missing[name], nil); err != nil {
		return nil, err
	}
	delete(h.missing, name)
	return h.files.Open(name)
}

// Event implements sandbox.Host.
func (h *exportHost) Event(e sandbox.Event) {
	if e.Kind == sandbox.Stderr {
		const enough = 1024
		h.lastWords = e.Text[max(len(e.Text)-enough, 0):]
	}
}

// Create implements sandbox.Host. Like all private data in the cache, outputs are encrypted.
func (h *exportHost) Create(name string) (io.WriteCloser, error) {
	in, out := io.Pipe()
	o := &exportedFile{host: h, name: name, pipe: out, done: make(chan error, 1)}
	var key [32]byte
	rand.Read(key[:])
	o.Writer = blob.Encrypt(key, out)
	go func() {
		ref, size, err := h.client.Cache().Put(h.ctx, in)
		in.CloseWithError(err)
		o.blob = record.Blob{Ref: ref, Size: uint64(size), Key: key[:]}
		o.done <- err
	}()
	return o, nil
}

// An exportedFile stores one output, and adds it to the manifest when it is closed.
type exportedFile struct {
	io.Writer
	host *exportHost
	name string
	pipe *io.PipeWriter
	blob record.Blob // valid after done
	done chan error
}

// Close implements io.Closer.
func (o *exportedFile) Close() error {
	o.pipe.Close()
	if err := <-o.done; err != nil {
		return err
	}
	m := &o.host.manifest
	switch o.name {
	case "stdout":
		m.Stdout = o.blob
	case "stderr":
		m.Stderr = o.blob
	case "log":
		m.Log = o.blob
	default:
		m.Outputs = append(m.Outputs, record.Output{Name: strings.TrimPrefix(o.name, "out/"), Blob: o.blob})
	}
	return nil
}
