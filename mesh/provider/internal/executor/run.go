package executor

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/telemetry"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// A run is the sandbox.Host of one lease. It reads inputs from blobs, writes outputs to blobs, and publishes events
// to the lease's listeners.
type run struct {
	ex   *Executor
	l    *lease.Lease
	ctx  context.Context // cancelled when the run ends
	stop context.CancelFunc
	*taskspec.Files
	body    record.Body
	sensors telemetry.Totals // the device's totals when the run began
	early   *earlyUpload

	mu      sync.Mutex
	outputs map[string]record.Blob
	offsets [wire.Log + 1]uint64
	root    record.Ref // hash of the transcript
	holds   []func()   // release the blobs that the run holds in the store
	snapshotState
	events []byte // the external events of a traced run, if they fit in the manifest

	chain *chain      // nil unless the job is a durable service
	reply record.Blob // the last output sandbox.Reply; only the sandbox's calls use it
}

func (ex *Executor) openBody(sealed []byte, job record.Signed[record.Job]) (body record.Body, err error) {
	plain, err := ex.env.Opener.Open(sealed, wire.SealBody)
	if err == nil {
		err = record.Decode(plain, &body)
	}
	if err != nil {
		return body, wire.Refuse(wire.Invalid, "body: "+err.Error())
	}
	return body, nil
}

// stage downloads the job's module, inputs and snapshot, and builds its sandbox.Spec.
func (ex *Executor) stage(
	ctx context.Context, l *lease.Lease, body record.Body, q wire.StartRequest,
) (*run, sandbox.Spec, error) {
	ctx, stop := context.WithCancel(ctx)
	r := &run{
		ex: ex, l: l, ctx: ctx, stop: stop, Files: taskspec.NewFiles(ex.env.Blobs), outputs: map[string]record.Blob{},
		sensors: ex.host.SensorsOf(l),
	}
	r.body = body
	r.uploading = semaphore.NewWeighted(1)
	r.early = newEarlyUpload(ctx, r.pushEarly)
	ex.host.YieldChallenges(l.Devices)
	r.hold(body.Blobs()...)
	if err := r.fetchInputs(body.Blobs()); err != nil {
		return r, sandbox.Spec{}, err
	}
	task := taskspec.Task{Job: l.Job, Body: body, Shard: l.Signed.Value.Shard, Time: q.Time}
	s, err := r.Spec(task, ex.env.MeshFile.Params)
	if err != nil {
		return r, s, err
	}
	s.Record, s.Every, s.Limits.VRAM, s.Trace = body.Record, uint64(ex.saveEvery), l.VRAM, ex.tracing(l, body)
	s.MaxSnapshot = ex.snapshotRoom(l)
	s.Profile = body.Labels[wire.ProfileLabel] != ""
	// Only a task that can finish its step by itself may be asked to. A plain service waits for requests within its
	// steps, and the ranks of a pool wait for each other. The exception is rank 0 of an elastic pool, which the gateway
	// lets finish its step before it stops the other ranks.
	leadsElasticPool := l.Job.Value.Retries > 0 && l.Signed.Value.Shard == 0
	s.SaveLast = !r.isPlainService() && (body.Env["MESH_POOL"] == "" || leadsElasticPool)
	if err := ex.openSecrets(&s, l.Job.Key.ID(), body.Secrets); err != nil {
		return r, s, err
	}
	var from record.Snapshot
	if len(q.Resume) > 0 {
		if from, err = r.resume(q.Resume, &s); err != nil {
			return r, s, fmt.Errorf("resume: %w", err)
		}
	}
	if !l.Job.Value.IsDurable() {
		return r, s, nil
	}
	wall := uint64(s.Timeout().Milliseconds())
	s.Limits.Wall = wall - min(uint64(max(q.Awake, 0)), wall-1)
	return r, s, r.startChain(from)
}

// isPlainService reports whether the run is a service that is not durable, so that nobody repeats its calls after a
// loss.
func (r *run) isPlainService() bool { return r.body.Service && !r.l.Job.Value.IsDurable() }

// openSecrets decrypts the secrets that the tenant sealed for this node. They go only to the worker's memory.
func (ex *Executor) openSecrets(s *sandbox.Spec, tenant record.NodeID, sealed []byte) error {
	if len(sealed) == 0 {
		return nil
	}
	plain, err := ex.env.Opener.Open(sealed, wire.SealSecrets+tenant.String())
	if err == nil {
		err = record.Decode(plain, &s.Secrets)
	}
	if err != nil {
		return fmt.Errorf("%w: secrets: %w", taskspec.ErrBody, err)
	}
	return nil
}

// fetch downloads blobs from the gateway.
func (r *run) fetch(blobs ...record.Blob) error {
	return r.l.WithGateway(r.ctx, func(ctx context.Context, gateway record.NodeID) error {
		return r.ex.env.Blobs.FetchAll(ctx, blobs, nil, gateway)
	})
}

// close stops snapshot uploads and closes the run's open blobs.
func (r *run) close() {
	r.stop()
	r.early.stop()
	if r.chain != nil {
		r.chain.close()
	}
	r.resender.Wait()
	r.senders.Wait()
	r.Files.Close()
	r.keepSnapshots()
	for _, release := range r.holds {
		release()
	}
}

// Open implements sandbox.Host.
func (r *run) Open(name string) (io.ReaderAt, error) {
	if digest, ok := trace.DigestNamed(name); ok && r.chain != nil {
		return r.chain.openRequest(digest)
	}
	return r.Files.Open(name)
}

// Event implements sandbox.Host.
func (r *run) Event(e sandbox.Event) {
	ev := wire.LeaseEvent{Done: e.Done, Total: e.Total}
	switch e.Kind {
	case sandbox.Stdout:
		ev.Channel = wire.Stdout
	case sandbox.Stderr:
		ev.Channel = wire.Stderr
	case sandbox.Log:
		ev.Channel = wire.Log
	case sandbox.Progress:
		ev.Text = e.Text
	case sandbox.Reported:
		r.l.RecordMetric(e)
		return
	case sandbox.Saved:
		r.save(e)
		return
	case sandbox.Replied:
		digest, _ := trace.DigestNamed(e.Text)
		r.l.Messages.AddReply(record.Message{Call: e.Done, Digest: digest, Blob: r.reply})
		return
	default:
		return
	}
	if ev.Channel != 0 {
		ev.Data, ev.Offset = []byte(e.Text), r.offsets[ev.Channel]
		r.offsets[ev.Channel] += uint64(len(ev.Data))
	}
	r.l.Publish(ev)
}

// Leave implements sandbox.Preemptible.
func (r *run) Leave() <-chan time.Duration { return r.l.Notices() }

// Savable implements sandbox.SnapshotListener.
func (r *run) Savable() { r.l.MarkSavable() }

// Stopping implements sandbox.Stoppable.
func (r *run) Stopping() <-chan struct{} { return r.l.Stopping() }

// checkWorkload applies the rules under which the lease's bid was made. The gateway has applied the same rules, so this
// check fails only if the gateway is dishonest.
func (r *run) checkWorkload(body record.Body) error {
	return AdmitWorkload(r.ex.env.Blobs, r.l.Rules, body)
}

// AdmitWorkload applies rules, which may be nil, to a job whose module is in the blob store.
func AdmitWorkload(store *blob.Store, rules *workload.Rules, body record.Body) error {
	if rules == nil {
		return nil
	}
	files := taskspec.NewFiles(store)
	defer files.Close()
	at, err := files.Read(body.Module)
	if err != nil {
		return err
	}
	wasm, err := io.ReadAll(io.NewSectionReader(at, 0, int64(min(body.Module.Size, workload.MaxModule))))
	if err != nil {
		return err
	}
	return rules.AdmitJob(workload.Identify(wasm), body)
}

// Requests implements sandbox.Server.
func (r *run) Requests() <-chan sandbox.Request { return r.l.Inbox() }
