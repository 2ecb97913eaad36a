package fitting

import (
	"cmp"
	"context"
	"slices"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A MemoryNeed is the device memory without which a job cannot run, and the words for its refusal.
type MemoryNeed struct {
	Bytes uint64
	What  string // the subject of "need", such as "the model and its activations"
	// Remedies lists the changes to the job that could make it fit a device of the given size.
	Remedies func(device uint64) []string
}

// Reserve raises the job's minimum device memory to the need, and fails if no node that fits has that much. It returns
// the offers that it has compared. The client makes this check because the gateway does not know that the amount is
// required, and would advise a lower --min-vram.
func (need MemoryNeed) Reserve(ctx context.Context, cl *client.Client, r *client.Request) ([]wire.NodeOffer, error) {
	if need.Bytes == 0 || need.Bytes <= r.Needs.VRAM && r.Overflow < 0 { // A job without overflow waits for its own nodes.
		return nil, nil
	}
	raises := need.Bytes > r.Needs.VRAM
	r.Needs.VRAM = max(r.Needs.VRAM, need.Bytes)
	offers, err := cl.Offers(ctx, *r)
	// A node that was just started for this job needs a moment to advertise.
	for i := 0; raises && i < 40 && err == nil && len(offers) == 0; i++ {
		time.Sleep(50 * time.Millisecond)
		offers, err = cl.Offers(ctx, *r)
	}
	if err != nil || len(offers) == 0 {
		return nil, err
	}
	largest := slices.MaxFunc(offers, func(a, b wire.NodeOffer) int { return cmp.Compare(a.Device.VRAM, b.Device.VRAM) })
	if largest.Device.VRAM < need.Bytes {
		return nil, need.refusal(largest.Device, offers)
	}
	if slices.ContainsFunc(offers, func(o wire.NodeOffer) bool { return !slices.ContainsFunc(o.Why, market.IsLasting) }) {
		return offers, nil
	}
	return offers, need.checkAdvice(ctx, cl, *r, largest.Node, offers)
}

// ReservationFor returns the device memory to reserve for a rough estimate. It returns zero if a slot's share
// suffices, or if only CPUs could run the job, since they do not limit a task to its reservation.
func ReservationFor(estimate uint64, offers []wire.NodeOffer) uint64 {
	const (
		fitsInSlot = 2 << 30 // A GPU's default slot has more, even after the contexts of all workers.
		minMargin  = 1 << 30 // A GPU works on larger tiles than the CPU for which the job was traced.
	)
	largestGPU := largestGPUOf(offers)
	if estimate <= fitsInSlot || estimate > largestGPU {
		return 0
	}
	margin := max(estimate/4, minMargin)
	// A job that asks for a whole GPU would wait for as long as any other program uses some of it.
	room := (largestGPU - estimate) / 2
	return estimate + min(margin, room)
}

// ReservationWithGrowth returns the device memory to reserve for an estimate and its expected growth, which is at least
// ReservationFor the estimate alone. The growth never claims the last eighth of the largest GPU, because it is only a
// guess and should not make the job wait for a completely idle GPU.
func ReservationWithGrowth(estimate, growth uint64, offers []wire.NodeOffer) uint64 {
	largest := largestGPUOf(offers)
	most := largest - largest/8
	return max(ReservationFor(estimate, offers), min(ReservationFor(min(estimate+growth, most), offers), most))
}

// largestGPUOf returns the most memory of any GPU among the offers, or zero.
func largestGPUOf(offers []wire.NodeOffer) (bytes uint64) {
	for _, o := range offers {
		if o.Device.Backend != "cpu" {
			bytes = max(bytes, o.Device.VRAM)
		}
	}
	return bytes
}
