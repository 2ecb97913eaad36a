package marketcmd

import (
	"context"
	"fmt"
	"slices"

	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/guest"
)

// A node's bandwidth is not known before a job runs, so the quote of an exchange spans these bytes per second.
const (
	fastLink = 1e9 / 8
	slowLink = 100e6 / 8
)

// An Exchange describes the gradients that the ranks of data-parallel training add up.
type Exchange struct {
	Steps int    `json:"steps"`
	Bytes uint64 `json:"bytes_per_step"` // that each rank sends, and also receives
	Alone Work   `json:"one_device"`     // the work of the same training on one device
}

// seconds returns the time that all steps spend on the network. Each message makes a round trip to the gateway, and
// one more in each step carries the metrics.
func (e Exchange) seconds(roundTrip, bytesPerSecond float64) float64 {
	messages := (e.Bytes+guest.MaxMessage-1)/guest.MaxMessage + 1
	return float64(e.Steps) * (float64(messages)*roundTrip + 2*float64(e.Bytes)/bytesPerSecond)
}

// A poolSupply describes the nodes that could run the ranks of an elastic pool, now or once they are free.
type poolSupply struct {
	devices    int
	roundTrips []float64 // to the gateway, in seconds
}

// supplyOf counts the devices of the nodes whose offers fit the job once they are free, and lists their round trips.
func supplyOf(ctx context.Context, cl *client.Client, offers []wire.NodeOffer) (s poolSupply, _ error) {
	for node, err := range cl.Nodes(ctx) {
		if err != nil {
			return s, err
		}
		if slices.ContainsFunc(offers, func(o wire.NodeOffer) bool { return o.Node == node.ID && fitsWhenFree(o) }) {
			s.devices += 1 + len(node.More)
			s.roundTrips = append(s.roundTrips, max(node.RTT, 0).Duration().Seconds())
		}
	}
	return s, nil
}

// refusal returns an error if there are fewer devices than ranks.
func (s poolSupply) refusal(ranks uint32) error {
	if s.devices >= int(ranks) {
		return nil
	}
	return &wire.Error{Code: wire.NoMatch, Next: "use fewer devices, or see: meshctl market offers",
		Text: fmt.Sprintf("the job trains on %d devices, but the mesh has only %d that fit", ranks, s.devices)}
}

// addExchange makes a quote's duration that of ranks that all run at once, and wait for each other's gradients.
func (v *forecastView) addExchange(w *Work, offers []wire.NodeOffer, s poolSupply, ranks uint32) {
	together := w.duration(offers, 1)
	if together == nil || len(s.roundTrips) == 0 {
		return
	}
	v.OneDevice = w.Exchange.Alone.duration(offers, 1)
	v.Exchange = &[2]float64{
		w.Exchange.seconds(slices.Min(s.roundTrips), fastLink),
		w.Exchange.seconds(slices.Max(s.roundTrips), slowLink),
	}
	v.Duration = &[2]float64{together[0]/float64(ranks) + v.Exchange[0], together[1]/float64(ranks) + v.Exchange[1]}
	v.OneIsFaster = v.OneDevice[0]+v.OneDevice[1] < v.Duration[0]+v.Duration[1]
}

func (v quoteView) exchangeText() string {
	if v.Exchange == nil {
		return ""
	}
	text := fmt.Sprintf("%s a step, %s of the duration", humanize.Size(v.Work.Exchange.Bytes), rangeText(*v.Exchange))
	if v.OneIsFaster {
		text += "; one device would be faster, at " + rangeText(*v.OneDevice)
	}
	return text
}
