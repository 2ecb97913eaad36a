package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

const (
	greetTimeout = time.Second // time limit for measuring the round trips to the gateways
	// A direct path gets pingPatience plus four round trips through the gateway for its handshake, and as long for its
	// pings. The constant covers the provider's three punch packets.
	pingPatience = 500 * time.Millisecond
)

// A Survey holds a client's round trips to the matching providers that are probably nearest to it.
type Survey struct {
	// Nodes lists first the measured providers by increasing round trip, and then the others by increasing estimate.
	Nodes []Distance
	// Ceiling is the highest rate that the job may pay.
	Ceiling record.Amount

	noMatch *wire.Error // why Nodes is empty
}

// A Distance is what a survey found out about one provider.
type Distance struct {
	wire.NearNode
	// Measured is the lowest measured round trip. Zero means that the provider was not pinged or did not answer.
	Measured time.Duration
	// Path is "direct", or "gateway" if Measured is the sum of the round trips to the gateway and from there to the
	// provider. It is empty if Measured is zero.
	Path string
	// Why says why there is no direct measurement.
	Why string
}

// Millis returns the measured round trip, rounded up.
func (d Distance) Millis() record.Millis { return record.Span(d.Measured + time.Millisecond - 1) }

func (d Distance) within(limit record.Millis) bool {
	return d.Measured > 0 && (limit == 0 || d.Millis() <= limit)
}

// NearMe surveys the providers, and returns a request that is placed by the round trips from this client. These then
// decide r.Needs.MaxRTT too. If no provider is within that limit, NearMe returns the survey and a wire.NoMatch error.
func (c *Client) NearMe(ctx context.Context, r Request) (Request, Survey, error) {
	if r.Pool {
		return r, Survey{}, wire.Refuse(wire.Invalid,
			"--near me cannot be used with --pool, whose tasks must be near each other")
	}
	s, err := c.Survey(ctx, r, nil)
	if err != nil {
		return r, s, err
	}
	r.Nearby = &record.Nearby{Max: r.Needs.MaxRTT}
	for _, d := range s.Nodes {
		if d.within(r.Needs.MaxRTT) {
			r.Nearby.Nodes = append(r.Nearby.Nodes, record.NodeRTT{Node: d.Node, RTT: d.Millis()})
		}
	}
	if r.Needs.MaxRTT > 0 && len(r.Nearby.Nodes) == 0 {
		err = s.refusal(r.Needs.MaxRTT)
	}
	return r, s, err
}

const (
	// placementTimeout is the most time that a survey may add to the submission of a durable service.
	placementTimeout = 2 * time.Second
	// nearEnough is how much farther than the nearest provider another may be, and still be preferred in a market.
	nearEnough record.Millis = 20
)

// placeNearCaller makes a durable service prefer providers near the client, by adding the client's measured round trips
// to the request. It does nothing if the request already says where to run. The round trips are only a preference, so
// any failure leaves the request as it was.
//
// In a market, the penalty for distance counts against the job's price limit. NearMe's heavy penalty would thus exclude
// a provider that joins later, even if it asks only half of that limit. A market therefore uses the auction's ordinary,
// mild penalty. To make that count, only the nearest providers are listed, because an unlisted provider gets the
// maximum penalty.
func (c *Client) placeNearCaller(ctx context.Context, r Request) Request {
	n, anywhere := r.Needs, record.NodeID{}
	isPlaced := r.Nearby != nil || n.Node != anywhere || n.Near != anywhere || n.MaxRTT > 0 || n.Region != ""
	if n.Features&record.FeatureDurable == 0 || isPlaced {
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, placementTimeout)
	defer cancel()
	near, s, err := c.NearMe(ctx, r)
	if err != nil || len(s.Nodes) < 2 || len(near.Nearby.Nodes) == 0 {
		return r
	}
	if c.IsTeam() {
		return near
	}
	margin := s.Ceiling / 20 // This is the most that the ordinary weight adds to a score.
	if slices.ContainsFunc(s.Nodes, func(d Distance) bool { return d.Score+margin > s.Ceiling }) {
		return r
	}
	limit := near.Nearby.Nearest() + nearEnough
	near.Nearby.Nodes = slices.DeleteFunc(near.Nearby.Nodes, func(x record.NodeRTT) bool { return x.RTT > limit })
	near.isNearbyMild = true
	return near
}

// refusal explains why no provider is within the limit.
func (s Survey) refusal(limit record.Millis) error {
	if len(s.Nodes) == 0 {
		return cmp.Or(s.noMatch, wire.Refuse(wire.NoMatch, "no provider fits"))
	}
	d, text := s.Nodes[0], fmt.Sprintf("no provider is within %d ms of you: ", limit)
	if d.Measured == 0 {
		return wire.Refuse(wire.NoMatch, text+"none could be measured, because "+d.Why)
	}
	text += fmt.Sprintf("the nearest, %s, measured %d ms", d.Node.Short(), d.Millis())
	if d.Why != "" {
		text += " through the gateway, because " + d.Why
	}
	return &wire.Error{Code: wire.NoMatch, Text: text, Next: fmt.Sprintf("--max-rtt %dms", d.Millis())}
}

// Survey has a gateway rank the providers that match r by network coordinates, and pings the best. It pings the next
// best too if fewer free providers than r has tasks are within r.Needs.MaxRTT. It leaves out the providers in avoid.
// Nothing is charged, but the account must have credits.
func (c *Client) Survey(ctx context.Context, r Request, avoid []record.NodeID) (s Survey, err error) {
	r.Nearby = &record.Nearby{} // The terms must not bind the distance from the gateway.
	ids, quote, err := c.quoteRequest(ctx, r)
	if err != nil {
		return s, err
	}
	q := wire.NearestRequest{Terms: quote.Terms, Gateways: c.measureGateways(ctx), Avoid: avoid}
	err = c.picker.Try(ctx, ids, func(ctx context.Context, gateway record.NodeID) (err error) {
		s, err = c.surveyThrough(ctx, gateway, q, r.Needs.MaxRTT)
		return err
	})
	// The subtraction wraps around for a provider that was not measured, which therefore sorts last.
	slices.SortStableFunc(s.Nodes, func(a, b Distance) int {
		return cmp.Or(cmp.Compare(uint64(a.Measured)-1, uint64(b.Measured)-1),
			cmp.Compare(uint64(a.Estimate)-1, uint64(b.Estimate)-1))
	})
	return s, err
}

// measureGateways returns the round trips to the gateways that are connected or answer a greeting soon.
func (c *Client) measureGateways(ctx context.Context) (list []wire.Sample) {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	ids := c.gatewaysFrom(c.Gateway())
	ids = ids[:min(len(ids), wire.MaxLandmarks)]
	var wg sync.WaitGroup
	for _, id := range ids {
		if _, known := c.endpoint.RTT(id); !known && !c.picker.Down(id) {
			wg.Go(func() { _, _ = wire.Greet(ctx, c.endpoint, id) }) // The handshake yields the sample.
		}
	}
	wg.Wait()
	for _, id := range ids {
		if rtt, known := c.endpoint.RTT(id); known {
			list = append(list, wire.Sample{Node: id, RTT: rtt})
		}
	}
	return list
}

func (c *Client) surveyThrough(
	ctx context.Context, gateway record.NodeID, q wire.NearestRequest, limit record.Millis,
) (Survey, error) {
	rep, err := wire.Call(ctx, c.endpoint, gateway, wire.Nearest, q)
	if err != nil {
		return Survey{}, err
	}
	s := Survey{Ceiling: rep.Ceiling, noMatch: rep.Err}
	for _, n := range rep.Nodes[:min(len(rep.Nodes), wire.MaxNearest)] {
		s.Nodes = append(s.Nodes, Distance{NearNode: n, Why: "enough providers rank before it"})
	}
	found := uint32(0)
	for round := range slices.Chunk(s.Nodes, latency.Pings) {
		var wg sync.WaitGroup
		errs := make([]error, len(round))
		for i := range round {
			wg.Go(func() { errs[i] = c.measure(ctx, gateway, &round[i]) })
		}
		wg.Wait()
		if err := cmp.Or(errs...); err != nil {
			return Survey{}, err
		}
		for _, d := range round {
			if d.within(limit) && !d.Busy {
				found++
			}
		}
		if found >= q.Terms.Shards {
			break
		}
	}
	return s, nil
}

// errNoAddress ends a dial for which the gateway named no address.
var errNoAddress = errors.New("the provider has no address")

// measure fills in the round trip to one provider. It returns an error only if the gateway fails or refuses.
func (c *Client) measure(ctx context.Context, gateway record.NodeID, d *Distance) error {
	toGateway, _ := c.endpoint.RTT(gateway)
	if d.Node == gateway {
		d.Measured, d.Path, d.Why = max(toGateway, time.Microsecond), "direct", ""
		return nil
	}
	dialling, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var route wire.PingRoute
	var refused error
	var patience time.Duration
	link, err := c.endpoint.DialDirect(dialling, d.Node,
		func(ctx context.Context, token transport.PunchToken, _ []string) ([]string, error) {
			q := wire.IntroducePingRequest{Node: d.Node, Token: token}
			if route, refused = wire.Call(ctx, c.endpoint, gateway, wire.IntroducePing, q); len(route.Addrs) == 0 {
				return nil, errNoAddress
			}
			patience = pingPatience + 4*(toGateway+route.RTT)
			timer := time.AfterFunc(patience, giveUp)
			context.AfterFunc(dialling, func() { timer.Stop() })
			return route.Addrs, nil
		})
	if err == nil {
		d.Measured = lowestRTT(ctx, link, d.Node, patience)
		link.Close()
	}
	switch {
	case d.Measured > 0:
		d.Path, d.Why = "direct", ""
	case route.RTT > 0:
		d.Measured, d.Path, d.Why = toGateway+route.RTT, "gateway", cmp.Or(route.Why, "no direct path was found")
	default:
		d.Why = route.Why
	}
	return cmp.Or(refused, context.Cause(ctx))
}

// lowestRTT pings a provider as often as one introduction allows. It returns zero if no ping is answered in time.
func lowestRTT(
	ctx context.Context, link *transport.Link, id record.NodeID, timeout time.Duration,
) (least time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for range wire.PingsEach {
		rtt, err := wire.MeasureRTT(ctx, link, id)
		if err != nil {
			break
		}
		least = min(cmp.Or(least, rtt), rtt)
	}
	return least
}
