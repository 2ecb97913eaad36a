package client

import (
	"context"
	"crypto/rand"
	"iter"
	"maps"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/delivery"
	"idlemesh/mesh/internal/ordered"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

const (
	serviceIdle   = 2 * time.Minute  // time without calls after which a service's links are closed
	repeatTimeout = 10 * time.Second // time during which a call whose path failed is repeated through a gateway
	repeatPause   = 250 * time.Millisecond
	endTimeout    = 30 * time.Second // time for which Close waits until the last calls to durable services are safe
)

// A serviceTable holds the paths to the services that a client calls. The zero value is empty.
type serviceTable struct {
	running sync.WaitGroup

	mu      sync.Mutex // guards the table, and its services and routes
	byJob   map[record.Ref]*service
	callers map[record.Ref]*ordered.Caller // of the durable services
	slots   []callSlot                     // slots that carry no call
	closed  bool
}

// A service holds the routes of one job, and the calls that the gateway has not been told about.
type service struct {
	stop    context.CancelFunc // nil until the second call starts followRoutes
	used    time.Time
	routes  []*route
	why     string // why there are no routes
	turn    int
	pending int // calls in progress on the routes
	report  wire.RoutesRequest
}

// A route is the path to one lease.
type route struct {
	wire.Route
	stop context.CancelFunc
	link *activeLink // nil while there is no path
	why  string      // why there is no path
}

// An activeLink is a link and the number of calls in progress on it.
type activeLink struct {
	*transport.Link
	calls int
}

// A callSlot numbers calls, so that a provider recognises a repeated one. See wire.InvokeRequest.
type callSlot struct {
	id  [16]byte
	seq uint64
}

// A directCall is a call that has been assigned to a link.
type directCall struct {
	service *service
	route   wire.Route
	link    *activeLink
	slot    callSlot
}

// callDirect sends a call over a direct or relayed link. If done is false, the call has not run, and the caller sends
// it through the gateway. A call whose link fails is repeated through the gateway, and the provider runs it only once.
func (c *Client) callDirect(
	ctx context.Context, job record.Ref, in *inbox, data []byte,
) (response []byte, done bool, err error) {
	call, ok := c.beginCall(job)
	if !ok {
		return nil, false, nil
	}
	begin := time.Now()
	q := wire.InvokeRequest{
		Job: job, Lease: call.route.Lease, Slot: call.slot.id, Seq: call.slot.seq, Data: data, Signed: in.signed,
	}
	if in.signsRequests {
		if q.Signature, err = delivery.SignRequest(c.key, q.Lease, data); err != nil {
			c.services.endCall(call, false, 0)
			return nil, true, err
		}
	}
	rep, err := wire.Call(ctx, call.link, call.route.Node, wire.Invoke, q)
	if wire.Is(err, wire.Unavailable) && ctx.Err() == nil {
		rep, err = c.repeatCall(ctx, q)
	}
	c.services.endCall(call, err == nil && rep.Outcome == wire.CallAnswered, time.Since(begin))
	switch {
	case err != nil:
		return nil, true, err
	case rep.Outcome == wire.CallAnswered:
		response, err = c.accept(in, &call.route, data, wire.ServiceReply{Data: rep.Data, Delivery: rep.Delivery})
		return response, true, err
	case rep.Outcome == wire.CallNotRun:
		return nil, false, nil
	case rep.Outcome == wire.CallBusy:
		return nil, true, &wire.Error{Code: wire.Unavailable, Text: "call: the service is busy", Next: "try again"}
	}
	return nil, true, wire.Refuse(wire.Unavailable, "call: the response was lost, and the request may have run")
}

func (c *Client) repeatCall(ctx context.Context, q wire.InvokeRequest) (wire.InvokeReply, error) {
	q.Repeat = true
	for end := time.Now().Add(repeatTimeout); ; {
		rep, err := callJobGateway(ctx, c, q.Job, wire.Forward, q)
		if !wire.Is(err, wire.Unavailable) || time.Now().After(end) {
			return rep, err
		}
		if !delay.Sleep(ctx, repeatPause) {
			return rep, context.Cause(ctx)
		}
	}
}

// beginCall assigns a call to a link, round-robin, if the service's links are up. The second call to a service starts
// to set them up, so a program that makes a single call never pays for that.
func (c *Client) beginCall(job record.Ref) (call directCall, ok bool) {
	t := &c.services
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.byJob[job]
	if s == nil {
		t.addLocked(job)
		return call, false
	}
	s.used = time.Now()
	if s.stop == nil && !t.closed {
		ctx, stop := context.WithCancel(context.Background())
		s.stop = stop
		t.running.Go(func() { c.followRoutes(ctx, job, s) })
	}
	if s.whyGatewayLocked() != "" {
		return call, false
	}
	s.turn++
	r := s.routes[s.turn%len(s.routes)]
	call = directCall{service: s, route: r.Route, link: r.link}
	if n := len(t.slots); n > 0 {
		call.slot, t.slots = t.slots[n-1], t.slots[:n-1]
	} else {
		rand.Read(call.slot.id[:])
	}
	call.slot.seq++
	r.link.calls++
	s.pending++
	return call, true
}

// addLocked records the first call to a service, and forgets the services that got only one call long ago.
func (t *serviceTable) addLocked(job record.Ref) {
	if t.byJob == nil {
		t.byJob = map[record.Ref]*service{}
	}
	for ref, s := range t.byJob {
		if s.stop == nil && time.Since(s.used) > serviceIdle {
			delete(t.byJob, ref)
		}
	}
	t.byJob[job] = &service{used: time.Now(), why: whyConnecting, report: wire.RoutesRequest{Job: job}}
}

// whyGatewayLocked returns the reason why calls go through the gateway, or "" if they use the links. They do so only
// when every task has a link, because a task without one would not get its share of the calls.
func (s *service) whyGatewayLocked() string {
	if len(s.routes) == 0 {
		return s.why
	}
	for _, r := range s.routes {
		if r.link == nil {
			return r.why
		}
	}
	return ""
}

// endCall releases a call's slot, and adds an answered call to the next report by reservoir sampling.
func (t *serviceTable) endCall(call directCall, answered bool, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := call.service
	t.slots, s.used = append(t.slots, call.slot), time.Now()
	call.link.calls--
	s.pending--
	if !answered {
		return
	}
	r, us := &s.report, uint32(min(took, time.Hour).Microseconds())
	r.Calls++
	if len(r.Samples) < wire.MaxSamples {
		r.Samples = append(r.Samples, us)
	} else if i := mathrand.N(r.Calls); i < wire.MaxSamples {
		r.Samples[i] = us
	}
}

// close hands over the unsaved calls, closes all links, sends the last reports, and waits for the table's goroutines.
func (t *serviceTable) close() error {
	t.mu.Lock()
	t.closed = true
	for _, s := range t.byJob {
		if s.stop != nil {
			s.stop()
		}
	}
	callers := slices.Collect(maps.Values(t.callers))
	t.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), endTimeout)
	defer cancel()
	var ending errgroup.Group
	for _, caller := range callers {
		ending.Go(func() error { return caller.End(ctx) })
	}
	defer t.running.Wait()
	return ending.Wait()
}

// ServicePaths reports how the next calls to a service will travel: one direct or relayed path for each task, or a
// single path named "gateway". It sends no packets.
func (c *Client) ServicePaths(job record.Ref) (list []wire.Peer) {
	t := &c.services
	t.mu.Lock()
	defer t.mu.Unlock()
	why := whyConnecting
	if s := t.byJob[job]; s != nil {
		if why = s.whyGatewayLocked(); why == "" {
			for _, r := range s.routes {
				p := r.link.Info()
				list = append(list,
					wire.Peer{Node: p.ID, Path: p.Path, Addr: p.Addr, RTT: uint64(p.RTT.Microseconds()), Why: p.Why})
			}
			return list
		}
	}
	p := c.Path()
	return []wire.Peer{
		{Node: p.Node, Path: "gateway", Addr: p.Addr, RTT: uint64(p.RTT.Duration().Microseconds()), Why: why},
	}
}

// Peers yields the paths between a node and its peers. The caller must be the node's operator.
func (c *Client) Peers(ctx context.Context, id record.NodeID) iter.Seq2[wire.Peer, error] {
	return wire.Stream(ctx, c.endpoint, id, wire.Peers, wire.PeersRequest{})
}
