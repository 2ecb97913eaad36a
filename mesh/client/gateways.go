package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A gatewayChoice holds the gateway that a client prefers, and what that gateway said about the mesh.
type gatewayChoice struct {
	pinned bool // Config.Gateway named the gateway, so new jobs go nowhere else

	mu      sync.Mutex
	current record.NodeID
	level   record.Level
	askedAt time.Time // when a gateway last reported the level
}

// Gateway returns the ID of the gateway that this client submits jobs to. It changes when that gateway fails,
// unless Config.Gateway names it.
func (c *Client) Gateway() record.NodeID {
	g := &c.choice
	g.mu.Lock()
	defer g.mu.Unlock()
	_, member := c.Mesh().Value.Gateway(g.current)
	if !g.pinned && (!member || c.picker.Down(g.current)) {
		g.current = c.picker.Order(c.gatewaysFrom(g.current))[0]
	}
	return g.current
}

// prefer makes a gateway the current one, unless the client is pinned.
func (c *Client) prefer(id record.NodeID) {
	c.choice.mu.Lock()
	defer c.choice.mu.Unlock()
	if !c.choice.pinned {
		c.choice.current = id
	}
}

// gateways returns the gateways that can serve the client's requests, starting with the current one.
func (c *Client) gateways() []record.NodeID {
	return c.gatewaysFrom(c.Gateway())
}

// gatewaysFrom returns the mesh's gateways in the mesh's order, rotated so that the given one comes first.
func (c *Client) gatewaysFrom(first record.NodeID) []record.NodeID {
	ids := c.allGateways()
	i := max(slices.Index(ids, first), 0)
	return slices.Concat(ids[i:], ids[:i])
}

func (c *Client) allGateways() (ids []record.NodeID) {
	for _, g := range c.Mesh().Value.Gateways {
		ids = append(ids, g.Key.ID())
	}
	return ids
}

// gatewaysFor returns the gateways that may admit a job with these needs, best first. A gateway measures round trips
// from itself, so a job that must run near a gateway goes to that gateway while it is up.
func (c *Client) gatewaysFor(needs record.Needs) ([]record.NodeID, error) {
	ids := []record.NodeID{c.Gateway()}
	if !c.choice.pinned {
		ids = c.gateways()
	}
	switch ids = c.inRegion(ids, needs.Region); {
	case len(ids) == 0:
		return nil, errNoGatewayIn(needs.Region)
	case slices.Contains(ids, needs.Near) && !c.picker.Down(needs.Near):
		return []record.NodeID{needs.Near}, nil
	}
	return ids, nil
}

// levelTTL is how long a client relies on a feature level that the operator could raise.
const levelTTL = 10 * time.Second

// Level returns the mesh's feature level.
func (c *Client) Level(ctx context.Context) (record.Level, error) {
	g := &c.choice
	g.mu.Lock()
	level, fresh := g.level, time.Since(g.askedAt) < levelTTL
	g.mu.Unlock()
	if fresh || level >= record.LatestLevel {
		return level, nil
	}
	err := c.picker.Try(ctx, c.gatewaysFrom(c.Gateway()), func(ctx context.Context, id record.NodeID) error {
		rep, err := wire.Greet(ctx, c.endpoint, id)
		if err == nil {
			level = c.learn(rep)
		}
		return err
	})
	return level, err
}

// learn records a gateway's view of the mesh, and returns the mesh's feature level.
func (c *Client) learn(rep wire.HelloReply) record.Level {
	for _, id := range rep.Down {
		if _, ok := c.Mesh().Value.Gateway(id); ok {
			c.picker.Report(id, false)
		}
	}
	g := &c.choice
	g.mu.Lock()
	defer g.mu.Unlock()
	g.level, g.askedAt = max(g.level, rep.Level), time.Now()
	return g.level
}

// A greeting is the outcome of greeting one gateway.
type greeting struct {
	index int // of the gateway in the client's order of preference
	reply wire.HelloReply
	err   error
}

const (
	// nearTie is how much later than the fastest gateway an earlier-listed one may reply and still be chosen. It keeps
	// the choice stable among gateways that are about equally near.
	nearTie = 25 * time.Millisecond
	// readyWait limits the wait for a ready gateway once another has replied.
	readyWait = 1500 * time.Millisecond
)

// chooseGateway greets all gateways at once and makes the nearest ready one the current gateway. A dead gateway
// therefore costs no timeout.
func (c *Client) chooseGateway(ctx context.Context) error {
	ids, begin := c.allGateways(), time.Now()
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := make(chan greeting, len(ids))
	for i, id := range ids {
		wg.Go(func() {
			rep, err := wire.Greet(ctx, c.endpoint, id)
			results <- greeting{i, rep, err}
		})
	}
	got := make([]*greeting, len(ids))
	var deadline <-chan time.Time
	for haveReady := false; !c.decided(ids, got); {
		select {
		case g := <-results:
			got[g.index] = &g
			c.picker.Report(ids[g.index], g.err == nil)
			if g.err != nil || haveReady {
				continue
			}
			wait := readyWait
			if haveReady = g.reply.Ready; haveReady {
				c.learn(g.reply)
				wait = nearTie + time.Since(begin)/4
			}
			deadline = time.After(wait)
		case <-deadline:
			return c.choose(ids, got)
		}
	}
	return c.choose(ids, got)
}

// decided reports whether the outstanding greetings can no longer change the choice.
func (c *Client) decided(ids []record.NodeID, got []*greeting) bool {
	for i, g := range got {
		if g != nil && g.reply.Ready {
			return true
		}
		if g == nil && (!c.picker.Down(ids[i]) || !slices.ContainsFunc(got, isReady)) {
			return false
		}
	}
	return true
}

func isReady(g *greeting) bool { return g != nil && g.reply.Ready }

// choose prefers the first ready gateway, or else the first that replied. If none replied, it returns the reasons.
func (c *Client) choose(ids []record.NodeID, got []*greeting) error {
	i := slices.IndexFunc(got, isReady)
	if i < 0 {
		i = slices.IndexFunc(got, func(g *greeting) bool { return g != nil && g.err == nil })
	}
	if i >= 0 {
		c.picker.Report(ids[i], true)
		c.prefer(ids[i])
		return nil
	}
	var why []string
	for i, id := range ids {
		m, _ := c.Mesh().Value.Gateway(id)
		why = append(why, fmt.Sprintf("%s at %s: %s", id.Short(), m.Addr,
			cmp.Or(c.endpoint.Path(id).Why, got[i].err.Error())))
	}
	return wire.Refuse(wire.Unavailable, strings.Join(why, "; "))
}
