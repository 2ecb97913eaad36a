package provider

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/wire"
)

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
func (ex *executor) deliver(
	ctx context.Context, l *lease, r record.Receipt, outputs []record.Ref, sealed []byte,
) (wire.LeaseEvent, error) {
	ran, until := ex.now(), (ex.now() + l.job.Value.Retention).WholeHour()
	useJournal := r.Phases.Stage+r.Phases.Run >= shortRun
	var (
		wg                 sync.WaitGroup
		errJournal, errPin error
	)
	if useJournal {
		wg.Go(func() {
			errJournal = ex.journal.Write(journal.Entry{
				Lease: l.signed, Job: l.job, Receipt: &r, Outputs: outputs, At: ran,
			})
		})
	}
	if len(outputs) > 0 {
		wg.Go(func() { errPin = ex.cfg.Blobs.PinAll(until, outputs...) })
	}
	_, errPut := ex.cfg.Blobs.PutAll(until, sealed)
	wg.Wait()
	if errJournal != nil {
		ex.cfg.Log.Warn("cannot journal the receipt", "lease", l.signed.Ref(), "err", errJournal)
	}
	l.mu.Lock()
	l.result.journaled = useJournal
	l.mu.Unlock()
	if err := errors.Join(errPut, errPin); err != nil {
		return wire.LeaseEvent{}, lost(fmt.Errorf("store the outputs: %w", err))
	}
	return ex.uploadAndSign(ctx, l, r, outputs, sealed)
}

// uploadAndSign uploads the outputs to the gateway before it signs the receipt, so that they exist on two nodes.
func (ex *executor) uploadAndSign(
	ctx context.Context, l *lease, r record.Receipt, outputs []record.Ref, sealed []byte,
) (wire.LeaseEvent, error) {
	begin := ex.now()
	l.mu.Lock()
	l.result.outputs = append(outputs[:len(outputs):len(outputs)], r.Outputs)
	all, send := l.result.outputs, l.result.outputs
	l.payment.receipt = new(r)
	// Heartbeats must report the final work, because a cancellation during the upload pays only the last voucher.
	l.payment.work = max(l.payment.work, r.Usage.Billable())
	l.mu.Unlock()
	if len(sealed) <= maxInline {
		send = outputs
	} else {
		sealed = nil
	}
	err := l.withGateway(ctx, func(ctx context.Context, gateway record.NodeID) error {
		return ex.push(ctx, send, gateway)
	})
	if err != nil {
		ex.keepForDelivery(l, owed.Lease{Outputs: all})
	}
	// The gateway still pays, and fetches the outputs once it has space or is back.
	if isOutOfSpace(err) || err != nil && !isRefusal(err) && ex.host.paysOnlyReceipts() {
		why := "gateway is out of space"
		if !isOutOfSpace(err) {
			why = "the upload is incomplete"
		}
		ex.cfg.Log.Warn(why+"; keeping the outputs on this node", "gateway", l.currentSupervisor().id.Short(), "err", err)
		l.mu.Lock()
		l.result.unsent = true
		l.mu.Unlock()
	} else if err != nil {
		return wire.LeaseEvent{}, lost(err)
	}
	r.Phases.Return = ex.now() - begin
	r.Issued = uint64(ex.now() / 1000)
	s, err := record.Sign(ex.cfg.Key, r)
	return wire.LeaseEvent{Receipt: &s, Manifest: sealed}, err
}

// isOutOfSpace reports whether a gateway refused a blob because of a full disk or quota.
func isOutOfSpace(err error) bool {
	return errors.Is(err, blob.ErrFull) || errors.Is(err, blob.ErrQuota)
}

// journalShutdown records in the journal that a graceful shutdown interrupted a run. The gateway may later request
// the same lease again, for example after both nodes restarted. The task then reruns under that lease, and the job
// does not use up a retry.
func (ex *executor) journalShutdown(ctx context.Context, l *lease) {
	l.mu.Lock()
	journaled := l.result.journaled
	l.mu.Unlock()
	isShutdown := ctx.Err() != nil && context.Cause(ctx) != errStopped && cancelReason(ctx) == errShuttingDown
	if journaled || !isShutdown || !l.mayRunAgain() {
		return
	}
	if err := ex.journal.Write(journal.Entry{Lease: l.signed, Job: l.job, Left: true, At: ex.now()}); err != nil {
		ex.cfg.Log.Warn("cannot journal an interrupted run; it will not resume after a restart",
			"lease", l.signed.Ref(), "err", err)
	}
}

// resumeLocked continues a lease recovered from the journal. It resends the receipt, or restarts an interrupted run.
func (p *Provider) resumeLocked(c wire.Caller, q wire.StartRequest, n journal.Entry) (*lease, error) {
	switch {
	case !isParty(c.ID, n.Job, n.Lease):
		return nil, wire.Refuse(wire.Denied, "start: the lease belongs to another gateway")
	case p.runCtx == nil:
		return nil, wire.Refuse(wire.Unavailable,
			"the node is still starting up and cannot resume the run yet; try again")
	case p.runCtx.Err() != nil || p.closed:
		return nil, lost(errShuttingDown)
	case n.Receipt == nil && !n.Left:
		return nil, wire.Refuse(wire.NotFound, "start: the run was lost when the node restarted")
	}
	on := n.Lease.Value.Bid.Value.Devices()
	if err := p.checkUsableLocked(on); err != nil && n.Receipt == nil {
		return nil, err
	}
	gateway := newSupervisor(c.ID, q.Epoch)
	if n.Receipt == nil {
		restart := func(ctx context.Context, l *lease) (wire.LeaseEvent, error) { return p.executor.restart(ctx, l, q) }
		return p.beginLocked(n.Lease, n.Job, gateway, p.allotLocked(n.Job, on), restart), nil
	}
	resend := func(ctx context.Context, l *lease) (wire.LeaseEvent, error) { return p.executor.resend(ctx, l, n) }
	var none allotment // Resending a receipt needs no device.
	return p.beginLocked(n.Lease, n.Job, gateway, none, resend), nil
}

// restart runs a lease again that a shutdown has interrupted.
func (ex *executor) restart(ctx context.Context, l *lease, q wire.StartRequest) (wire.LeaseEvent, error) {
	// The journal entry is first marked as not restartable. If the run crashes the node, this prevents a crash loop.
	if err := ex.journal.Write(journal.Entry{Lease: l.signed, Job: l.job, At: ex.now()}); err != nil {
		return wire.LeaseEvent{}, lost(err)
	}
	return ex.execute(ctx, l, q)
}

// resend delivers the receipt and the outputs of a run that ended before the node restarted.
func (ex *executor) resend(ctx context.Context, l *lease, n journal.Entry) (wire.LeaseEvent, error) {
	sealed, err := ex.cfg.Blobs.Bytes(n.Receipt.Outputs, record.MaxManifest)
	if err != nil {
		return wire.LeaseEvent{}, lost(fmt.Errorf("the run was lost with the node: %w", err))
	}
	return ex.uploadAndSign(ctx, l, *n.Receipt, n.Outputs, sealed)
}
