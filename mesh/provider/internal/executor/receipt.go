package executor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/provider/internal/draws"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// maxInline is the size in bytes of the largest manifest that is sent inline with the receipt. Larger manifests are
// uploaded as blobs.
const maxInline = 1 << 20

// receipt builds the unsigned receipt for a run that has ended with the result res.
func (ex *Executor) receipt(l *lease.Lease, r *run, body record.Body, res sandbox.Result) record.Receipt {
	current := l.Current()
	v := current.Value
	x := record.Receipt{Lease: current.Ref(), Ran: ex.host.Versions(l),
		Job: v.Job, Shard: v.Shard, Attempt: v.Attempt, Module: body.Module.Ref, Inputs: body.InputsRef(),
		Device: v.Bid.Value.Device, Telemetry: ex.telemetryOf(r),
		Exit: res.Exit, End: record.End(res.End), Usage: ex.usage(res.Usage), Root: r.root, Before: r.before}
	if res.End == sandbox.Cancelled || res.End == sandbox.TimedOut {
		x.Root = record.Ref{} // The transcript has no ending, so an audit or a challenge would find it false.
	}
	x.Exit = x.ExitCode()
	return x
}

// refs returns the hashes of the run's outputs.
func (r *run) refs() []record.Ref {
	var refs []record.Ref
	for _, b := range r.outputs {
		refs = append(refs, b.Ref)
	}
	return refs
}

// shortRun is the duration below which a run's receipt is not written to the journal. For such a short run, an fsync
// would cost more than repeating the run after a crash. The duration includes input downloads.
const shortRun = 50 // ms

// deliver persists a run's results, uploads them and returns the signed receipt. The journal entry and the outputs
// are synced in parallel before the receipt is sent, so a crash cannot lose a reported receipt. Runs shorter than
// shortRun are the exception.
func (ex *Executor) deliver(
	ctx context.Context, l *lease.Lease, r record.Receipt, outputs []record.Ref, sealed []byte,
) (wire.LeaseEvent, error) {
	ran, until := ex.env.Now(), (ex.env.Now() + l.Job.Value.Retention).WholeHour()
	useJournal := r.Phases.Stage+r.Phases.Run >= shortRun
	var (
		wg                 sync.WaitGroup
		errJournal, errPin error
	)
	if useJournal {
		wg.Go(func() {
			errJournal = ex.journal.Write(journal.Entry{
				Lease: l.Current(), Job: l.Job, Receipt: &r, Outputs: outputs, At: ran,
			})
		})
	}
	if len(outputs) > 0 {
		wg.Go(func() { errPin = ex.env.Blobs.PinAll(until, outputs...) })
	}
	_, errPut := ex.env.Blobs.PutAll(until, sealed)
	wg.Wait()
	if errJournal != nil {
		ex.env.Log.Warn("cannot journal the receipt", "lease", l.Signed.Ref(), "err", errJournal)
	}
	l.SetJournaled(useJournal)
	if err := errors.Join(errPut, errPin); err != nil {
		return wire.LeaseEvent{}, lease.Lost(fmt.Errorf("store the outputs: %w", err))
	}
	return ex.uploadAndSign(ctx, l, r, outputs, sealed)
}

// uploadAndSign uploads the outputs to the gateway before it signs the receipt, so that they exist on two nodes.
func (ex *Executor) uploadAndSign(
	ctx context.Context, l *lease.Lease, r record.Receipt, outputs []record.Ref, sealed []byte,
) (wire.LeaseEvent, error) {
	begin := ex.env.Now()
	l.SetReceipt(r, outputs)
	all := l.Outputs()
	send := all
	if len(sealed) <= maxInline {
		send = outputs
	} else {
		sealed = nil
	}
	err := l.WithGateway(ctx, func(ctx context.Context, gateway record.NodeID) error {
		return ex.Push(ctx, send, gateway)
	})
	if err != nil {
		draws.Keep(ex.env, l, owed.Lease{Outputs: all})
	}
	// The gateway still pays, and fetches the outputs once it has space or is back.
	if lease.IsOutOfSpace(err) || err != nil && !lease.IsRefusal(err) {
		why := "gateway is out of space"
		if !lease.IsOutOfSpace(err) {
			why = "the upload is incomplete"
		}
		ex.env.Log.Warn(why+"; keeping the outputs on this node", "gateway", l.Supervisor().ID.Short(), "err", err)
		l.MarkUnsent()
	} else if err != nil {
		return wire.LeaseEvent{}, lease.Lost(err)
	}
	r.Phases.Return = ex.env.Now() - begin
	r.Issued = uint64(ex.env.Now() / 1000)
	s, err := record.Sign(ex.env.Key, r)
	return wire.LeaseEvent{Receipt: &s, Manifest: sealed}, err
}

// JournalShutdown records in the journal that a graceful shutdown interrupted a run. The gateway may later request
// the same lease again, for example after both nodes restarted. The task then reruns under that lease, and the job
// does not use up a retry.
func (ex *Executor) JournalShutdown(ctx context.Context, l *lease.Lease) {
	isShutdown := ctx.Err() != nil && context.Cause(ctx) != lease.ErrStopped &&
		lease.CancelReason(ctx) == lease.ErrShuttingDown
	if l.IsJournaled() || !isShutdown || !l.MayRunAgain() {
		return
	}
	if err := ex.journal.Write(journal.Entry{Lease: l.Signed, Job: l.Job, Left: true, At: ex.env.Now()}); err != nil {
		ex.env.Log.Warn("cannot journal an interrupted run; it will not resume after a restart",
			"lease", l.Signed.Ref(), "err", err)
	}
}

// Restart runs a lease again that a shutdown has interrupted.
func (ex *Executor) Restart(ctx context.Context, l *lease.Lease, q wire.StartRequest) (wire.LeaseEvent, error) {
	// The journal entry is first marked as not restartable. If the run crashes the node, this prevents a crash loop.
	if err := ex.journal.Write(journal.Entry{Lease: l.Signed, Job: l.Job, At: ex.env.Now()}); err != nil {
		return wire.LeaseEvent{}, lease.Lost(err)
	}
	return ex.Execute(ctx, l, q)
}

// Resend delivers the receipt and the outputs of a run that ended before the node restarted.
func (ex *Executor) Resend(ctx context.Context, l *lease.Lease, n journal.Entry) (wire.LeaseEvent, error) {
	sealed, err := ex.env.Blobs.Bytes(n.Receipt.Outputs, record.MaxManifest)
	if err != nil {
		return wire.LeaseEvent{}, lease.Lost(fmt.Errorf("the run was lost with the node: %w", err))
	}
	return ex.uploadAndSign(ctx, l, *n.Receipt, n.Outputs, sealed)
}

// Push uploads blobs to the gateway. It retries through a gateway restart, because the finished work would otherwise
// go unpaid.
func (ex *Executor) Push(ctx context.Context, refs []record.Ref, gateway record.NodeID) error {
	if gateway == ex.env.ID { // A gateway on this node shares the blob store.
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pushTimeout+ex.uploadAllowance(refs))
	defer cancel()
	pauses := delay.Backoff(100*time.Millisecond, 4*time.Second)
	for {
		err := ex.env.Blobs.PushAll(ctx, refs, gateway, nil)
		if err == nil {
			return nil
		}
		if lease.IsRefusal(err) || !delay.Sleep(ctx, pauses.NextBackOff()) {
			return fmt.Errorf("upload to gateway: %w", err)
		}
	}
}

// pushTimeout is how long Push keeps retrying.
const pushTimeout = 10 * time.Minute
