package lease

import (
	"context"
	"errors"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// These are the causes with which a run is cancelled.
var (
	ErrStopped      = errors.New("stopped by the tenant")
	ErrShuttingDown = errors.New(wire.LostToShutdown)
	ErrReclaimed    = errors.New(wire.LostToOwner)
	ErrReserved     = errors.New("a reservation is starting or ending")
	// ErrAsleep ends the run of a durable service that has had no call for wire.SleepAfter.
	ErrAsleep = errors.New("the service is idle")
	// ErrNoRoom ends the run of a durable service whose data this node cannot store, so that another node takes over.
	ErrNoRoom = errors.New("the node's disk has no room for the service's data")
	// ErrPreempted ends a run that did not exit within its notice period.
	ErrPreempted = errors.New("the task was preempted by another task")
	// ErrNotLogged ends a run whose lease is missing from the ledger.
	ErrNotLogged = errors.New("the task's lease is not in the ledger, so the task would not be paid")
	// ErrCut ends a run whose lease the gateway gave up, for example while this machine was asleep.
	ErrCut = errors.New("the task's lease has ended in the ledger, so further work would not be paid")
	// ErrUnpaidWork ends a run whose gateway has stopped paying.
	ErrUnpaidWork = errors.New("the gateway did not pay for the task's work")
	// ErrSpent ends a run that ran out of credits and then stayed paused for too long. It is treated like any other
	// resource limit: the provider is paid and the outputs are delivered.
	ErrSpent = errors.New("the credits reserved for the task were used up, and the job was not topped up")
)

// Lost converts the error of an abandoned run to an RPC error. It uses the code Internal instead of
// Unavailable, so that the gateway does not retry the call.
func Lost(err error) error { return wire.Refuse(wire.Internal, err.Error()) }

// CancelReason returns the error to report to the gateway for a run whose context was cancelled.
func CancelReason(ctx context.Context) error {
	if err := context.Cause(ctx); errors.Is(err, ErrReclaimed) || errors.Is(err, ErrNotLogged) ||
		errors.Is(err, ErrUnpaidWork) || err == ErrCut || err == ErrPreempted || err == ErrReserved || err == ErrAsleep ||
		err == ErrNoRoom {
		return err
	}
	return ErrShuttingDown
}

// IsRefusal reports whether a gateway answered a transfer and refused it.
func IsRefusal(err error) bool {
	return IsOutOfSpace(err) || errors.Is(err, blob.ErrDenied) || errors.Is(err, blob.ErrMissing)
}

// IsOutOfSpace reports whether a gateway refused a blob because of a full disk or quota.
func IsOutOfSpace(err error) bool {
	return errors.Is(err, blob.ErrFull) || errors.Is(err, blob.ErrQuota)
}
