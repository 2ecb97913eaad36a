package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

const (
	routesInterval = 2 * time.Second // interval between requests for a service's leases
	routesTimeout  = 5 * time.Second
	reportTimeout  = time.Second      // time limit for the last report, which delays Close
	linkTimeout    = 10 * time.Second // time limit for setting up one link
	// A failed attempt to get a link, or a better link, is repeated after a pause that doubles between these limits.
	minLinkPause = time.Second
	maxLinkPause = time.Minute
	// A link that is no longer needed stays open this long for its calls. Slower calls are repeated.
	drainTimeout = 5 * time.Second

	whyConnecting = "no other path is up yet"
)

// followRoutes keeps a service's routes equal to its running leases, until the service ends or is no longer called.
// The routes stay in use while no gateway responds.
func (c *Client) followRoutes(ctx context.Context, job record.Ref, s *service) {
	t := &c.services
	for ctx.Err() == nil {
		rep, err := c.askRoutes(ctx, s, routesTimeout)
		pause := routesInterval
		if wire.Is(err, wire.Invalid) { // The job is not a service.
			rep = wire.RoutesReply{Why: "the gateway offers no other path: " + err.Error()}
			err, pause = nil, maxLinkPause
		}
		t.mu.Lock()
		if err == nil {
			c.setRoutesLocked(ctx, job, s, rep)
		}
		over := wire.Is(err, wire.NotFound) || wire.Is(err, wire.Denied) ||
			s.pending == 0 && time.Since(s.used) > serviceIdle
		if over {
			delete(t.byJob, job)
			c.setRoutesLocked(ctx, job, s, wire.RoutesReply{})
		}
		t.mu.Unlock()
		c.reportDeliveries(ctx, job, reportTimeout)
		if over {
			break
		}
		delay.Sleep(ctx, pause)
	}
	t.mu.Lock()
	unreported := s.report.Calls > 0
	t.mu.Unlock()
	if unreported {
		_, _ = c.askRoutes(context.WithoutCancel(ctx), s, reportTimeout) // A lost report only lowers the statistics.
	}
}

// askRoutes requests a service's leases and reports its recent calls. A report is never sent twice.
func (c *Client) askRoutes(ctx context.Context, s *service, timeout time.Duration) (wire.RoutesReply, error) {
	c.services.mu.Lock()
	q := s.report
	s.report = wire.RoutesRequest{Job: q.Job}
	c.services.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return callJobGateway(ctx, c, q.Job, wire.Routes, q)
}

// setRoutesLocked starts to connect to the leases that are new in rep, and disconnects from those that it omits.
func (c *Client) setRoutesLocked(ctx context.Context, job record.Ref, s *service, rep wire.RoutesReply) {
	old := s.routes
	s.routes, s.why = nil, cmp.Or(rep.Why, whyConnecting)
	for _, lease := range rep.Routes[:min(len(rep.Routes), wire.MaxRoutes)] {
		if i := slices.IndexFunc(old, func(r *route) bool { return r.Route == lease }); i >= 0 {
			s.routes = append(s.routes, old[i])
			old = slices.Delete(old, i, i+1)
			continue
		}
		wanted, stop := context.WithCancel(ctx)
		r := &route{Route: lease, stop: stop, why: whyConnecting}
		s.routes = append(s.routes, r)
		c.services.running.Go(func() {
			c.keepLinked(wanted, job, r)
			c.setLink(ctx, r, nil, "the lease has ended")
		})
	}
	for _, r := range old {
		r.stop()
	}
}

// keepLinked gives a route the best available link until ctx is cancelled: a direct one, or else a relay.
func (c *Client) keepLinked(ctx context.Context, job record.Ref, r *route) {
	var link *transport.Link
	pauses := delay.Backoff(minLinkPause, maxLinkPause)
	for ctx.Err() == nil {
		pause := pauses.NextBackOff()
		better, err := c.dialDirect(ctx, job, r.Route)
		if errors.Is(err, transport.ErrNoPath) && link == nil && ctx.Err() == nil {
			better, err = c.dialRelay(ctx, job, r.Route)
		}
		if err == nil {
			link = better
			c.setLink(ctx, r, link, "")
		} else if link == nil {
			c.setLink(ctx, r, nil, "no other path to the provider: "+err.Error())
		}
		if link == nil {
			delay.Sleep(ctx, pause)
			continue
		}
		var retry <-chan time.Time
		if link.Info().Path == "relay" {
			retry = time.After(10 * pause)
		}
		since := time.Now()
		select {
		case <-ctx.Done():
		case <-retry:
		case <-link.Done():
			link = nil
			c.setLink(ctx, r, nil, "the path to the provider broke")
			if time.Since(since) > pause { // Only a link that breaks at once keeps the backoff growing.
				pauses.Reset()
			} else {
				delay.Sleep(ctx, pause)
			}
		}
	}
}

func (c *Client) dialDirect(ctx context.Context, job record.Ref, r wire.Route) (*transport.Link, error) {
	ctx, cancel := context.WithTimeout(ctx, linkTimeout)
	defer cancel()
	return c.endpoint.DialDirect(ctx, r.Node,
		func(ctx context.Context, token transport.PunchToken, own []string) ([]string, error) {
			rep, err := callJobGateway(ctx, c, job, wire.Introduce,
				wire.IntroduceRequest{Job: job, Lease: r.Lease, Token: token, Addrs: own})
			return rep.Addrs, err
		})
}

func (c *Client) dialRelay(ctx context.Context, job record.Ref, r wire.Route) (*transport.Link, error) {
	ctx, cancel := context.WithTimeout(ctx, linkTimeout)
	defer cancel()
	var (
		via record.NodeID
		rep wire.Relayed
		s   io.ReadWriteCloser
	)
	err := c.withJobGateway(ctx, job, func(ctx context.Context, id record.NodeID) (err error) {
		via = id
		rep, s, err = wire.Upgrade(ctx, c.endpoint, id, wire.Relay, wire.RelayRequest{Job: job, Lease: r.Lease})
		return err
	})
	if err != nil {
		return nil, err
	}
	return c.endpoint.DialRelay(ctx, r.Node, transport.Relay{Stream: s, Via: via, Why: rep.Why})
}

// setLink moves a route's new calls to link, which may be nil. It closes the previous link once that has drained.
func (c *Client) setLink(ctx context.Context, r *route, link *transport.Link, why string) {
	t := &c.services
	t.mu.Lock()
	defer t.mu.Unlock()
	old := r.link
	r.link, r.why = nil, why
	if link != nil {
		r.link = &activeLink{Link: link}
	}
	if old == nil {
		return
	}
	busy := func() bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		return old.calls > 0
	}
	t.running.Go(func() {
		defer old.Close()
		for end := time.Now().Add(drainTimeout); busy() && time.Now().Before(end); {
			if !delay.Sleep(ctx, repeatPause) {
				return
			}
		}
	})
}
