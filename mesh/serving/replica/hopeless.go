package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/mesh/market"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/wire"
)

// ErrEmptyMesh is part of an ErrNoNode if no provider is online, so that nothing is known about the mesh's devices.
var ErrEmptyMesh = errors.New("no node is offering its device")

// A hopelessError is an ErrNoNode that waiting would not cure. It has the code wire.NoMatch.
type hopelessError struct{ cause error }

func (e hopelessError) Error() string { return e.cause.Error() }

func (e hopelessError) Unwrap() []error {
	return []error{e.cause, &wire.Error{Code: wire.NoMatch, Text: e.Error(), Next: "meshctl market offers"}}
}

// worthWaiting turns an error with the code wire.NoMatch into a plain ErrNoNode. A gateway also gives that code if the
// owners' limits refuse a replica.
func worthWaiting(err error) error {
	if hopeless, ok := errors.AsType[hopelessError](err); ok {
		return hopeless.cause
	}
	return fmt.Errorf("%w: %v", ErrNoNode, err)
}

// markHopeless turns an ErrNoNode into a hopelessError if the gateways would refuse the replica's job, by the rule that
// they apply to every job. The offers are those for the whole model.
func (m Mesh) markHopeless(ctx context.Context, model *catalogue.Entry, offers []wire.NodeOffer, err error) error {
	if !errors.Is(err, ErrNoNode) || slices.ContainsFunc(offers, fitsSoon) {
		return err
	}
	r := m.request(model)
	r.Expires = 7 * 24 * time.Hour // A node that sells only at night or at weekends is worth waiting for.
	if m.Splitter != nil && model.Pipeline == nil && memoryForStages(offers) >= model.Memory {
		r.Needs.VRAM = 0
	}
	if quote, failed := m.Client.Quote(ctx, r); failed != nil || quote.Err == nil {
		return err
	}
	return hopelessError{err}
}

// memoryForStages returns the memory of the devices that could hold a part of a model at some time.
func memoryForStages(offers []wire.NodeOffer) (total uint64) {
	excludes := func(why string) bool { return market.IsLasting(why) && why != market.TooSmall.Explain() }
	for _, o := range offers {
		if !slices.ContainsFunc(o.Why, excludes) {
			total += o.Device.VRAM
		}
	}
	return total
}
