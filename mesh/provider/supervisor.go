package provider

import (
	"cmp"
	"context"
	"errors"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// A supervisor is the gateway that currently pays for a lease, supplies its inputs and receives its outputs.
type supervisor struct {
	id    record.NodeID
	epoch uint32
	// The replaced context is cancelled by calling replace, when a standby takes over the lease.
	replaced context.Context
	replace  context.CancelFunc
}

func newSupervisor(id record.NodeID, epoch uint32) supervisor {
	replaced, replace := context.WithCancel(context.Background())
	return supervisor{id, epoch, replaced, replace}
}

func (l *lease) currentSupervisor() supervisor {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.supervisor
}

// attach authorises a Start request for a lease that already exists. A standby with a higher epoch becomes the lease's
// supervisor. A gateway with an older epoch is refused, because it has been replaced without knowing it.
func (l *lease) attach(id record.NodeID, epoch uint32) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch current := l.supervisor; {
	case !isParty(id, l.job, l.signed), l.job.Value.Replicated() && id != current.id && epoch <= current.epoch:
		return wire.Refuse(wire.Denied, "start: the lease belongs to another gateway")
	case l.job.Value.Replicated() && epoch > current.epoch:
		// The announced snapshot is sealed to the previous gateway, so the run uploads it again.
		l.supervisor, l.feed.saved = newSupervisor(id, epoch), nil
		current.replace()
	}
	return nil
}

const (
	// transferRetryTime is how long a failed transfer is repeated. It is longer than a takeover by a standby.
	transferRetryTime  = 10 * time.Second
	transferRetryPause = 100 * time.Millisecond
)

// withGateway runs a transfer with the lease's gateway. If a standby takes over, the transfer is repeated with the
// standby. A replicated job's transfer is also repeated after a connection error, because the gateway may be about to
// be replaced, or may have restarted since the connection was last used.
func (l *lease) withGateway(ctx context.Context, transfer func(context.Context, record.NodeID) error) error {
	var failing time.Time
	for {
		s := l.currentSupervisor()
		one, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(s.replaced, cancel)
		err := transfer(one, s.id)
		stop()
		cancel()
		failing = cmp.Or(failing, time.Now())
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case s.replaced.Err() != nil:
			failing = time.Time{}
		case !l.job.Value.Replicated() || isRefusal(err) || time.Since(failing) > transferRetryTime,
			!delay.Sleep(ctx, transferRetryPause):
			return err
		}
	}
}

// isRefusal reports whether a gateway answered a transfer and refused it.
func isRefusal(err error) bool {
	return isOutOfSpace(err) || errors.Is(err, blob.ErrDenied) || errors.Is(err, blob.ErrMissing)
}

// isParty reports whether peer is a party to a lease: the job's tenant, one of its gateways or the lease's signer.
func isParty(peer record.NodeID, job record.Signed[record.Job], lease record.Signed[record.Lease]) bool {
	return peer == job.By() || job.Value.HasGateway(peer) || peer == lease.By()
}
