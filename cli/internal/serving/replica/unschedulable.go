package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// ErrEmptyMesh is part of an ErrNoNode if no provider is online, so that nothing is known about the mesh's devices.
var ErrEmptyMesh = errors.New("no node is offering its device")

// An unschedulableError is an ErrNoNode that waiting would not cure. It has the code wire.NoMatch.
type unschedulableError struct{ cause error }

func (e unschedulableError) Error() string { return e.cause.Error() }

func (e unschedulableError) Unwrap() []error {
	return []error{e.cause, &wire.Error{Code: wire.NoMatch, Text: e.Error(), Next: "meshctl market offers"}}
}

// worthWaiting turns an error with the code wire.NoMatch into a plain ErrNoNode, which callers treat as temporary. A
// gateway also gives that code if only the owners' limits refuse a replica.
func worthWaiting(err error) error {
	if unschedulable, ok := errors.AsType[unschedulableError](err); ok {
		return unschedulable.cause
	}
	return fmt.Errorf("%w: %v", ErrNoNode, err)
}

// markUnschedulable turns an ErrNoNode into an unschedulableError if the gateways would refuse the replica's job, by
// the rule that they apply to every job. The offers are those for the whole model.
func (m Mesh) markUnschedulable(ctx context.Context, model *catalogue.Entry, offers []wire.NodeOffer, err error) error {
	if !errors.Is(err, ErrNoNode) || slices.ContainsFunc(offers, fitsSoon) {
		return err
	}
	r := m.request(model)
	r.Expires = 7 * 24 * time.Hour // A node that sells only at night or at weekends is worth waiting for.
	if m.Splitter != nil && model.Pipeline == nil && m.couldSplit(ctx, model, offers) {
		r.Needs.VRAM = 0
	}
	if quote, failed := m.Client.Quote(ctx, r); failed != nil || quote.Err == nil {
		return err
	}
	return unschedulableError{err}
}

// couldSplit reports whether a model's stages would fit the devices once these are free. It reads the model's layers
// only if the memory suffices in all, and assumes that they fit if it cannot.
func (m Mesh) couldSplit(ctx context.Context, model *catalogue.Entry, offers []wire.NodeOffer) bool {
	devices, total := devicesForStages(offers)
	if total < model.Memory {
		return false
	}
	layers, err := model.ByLayers(ctx, m.Client)
	if err != nil {
		return true
	}
	stages, _ := acrossNodes(layers, devices)
	return stages != nil
}

// devicesForStages returns the devices that could hold a part of a model at some time, and their total memory.
func devicesForStages(offers []wire.NodeOffer) (devices []device, total uint64) {
	excludes := func(why string) bool { return market.IsLasting(why) && why != market.TooSmall.Explain() }
	for _, o := range offers {
		if !slices.ContainsFunc(o.Why, excludes) {
			devices = append(devices, device{NodeOffer: o, free: o.Device.VRAM, bandwidth: math.Inf(1)})
			total += o.Device.VRAM
		}
	}
	return devices, total
}
