package direct

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

const (
	redialPause   = 30 * time.Second // time between attempts to restore a broken link to a rank
	redialTimeout = 5 * time.Second
	failurePause  = 100 * time.Millisecond // time between the errors sent to a rank that has lost a message
	hubHeartbeat  = 2 * time.Second        // time between the bytes that tell the gateway that the hub is alive
)

// A rankLink carries the messages between a pool's hub on this node and one rank. One goroutine uses it at a time.
type rankLink struct {
	t       *pathTable
	gateway record.NodeID
	route   wire.Route
	call    wire.InvokeRequest // the latest call
	link    *transport.Link    // nil while messages go through the gateway
	broke   time.Time
}

// hostPool runs the hub of a pool whose rank 0 is on this node. The hub outlives that rank's lease, because the other
// ranks may still exchange messages.
func (t *pathTable) hostPool(
	ctx context.Context, c wire.Caller, q wire.HostPoolRequest, accept wire.Accept[wire.Ack],
) error {
	if len(q.Ranks) < 2 || len(q.Ranks) > wire.MaxHostedRanks {
		return wire.Refuse(wire.Invalid, fmt.Sprintf("host-pool: a pool of %d ranks cannot be hosted", len(q.Ranks)))
	}
	paths, err := t.introduce(c.ID, q.Ranks[0].Lease)
	if err != nil {
		return err
	}
	if paths.hosting.Swap(true) {
		return wire.Refuse(wire.Invalid, "host-pool: the lease has already been offered a hub")
	}
	var dials errgroup.Group
	links := make([]*rankLink, len(q.Ranks))
	for rank, route := range q.Ranks {
		l := &rankLink{t: t, gateway: c.ID, route: route, call: wire.InvokeRequest{Job: q.Job, Lease: route.Lease}}
		rand.Read(l.call.Slot[:])
		defer l.close()
		links[rank] = l
		if rank > 0 {
			dials.Go(func() error { return l.dial(ctx, q.MaxRTT.Duration()) })
		}
	}
	if err := dials.Wait(); err != nil {
		return wire.Refuse(wire.Unavailable, "host-pool: "+err.Error())
	}
	s, err := accept(wire.Ack{})
	if err != nil {
		return err
	}
	if b, err := readByte(s); err == nil && b == wire.PoolBegin {
		runHub(ctx, s, links)
	}
	return nil
}

func readByte(r io.Reader) (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}

// runHub serves all ranks until the gateway's stream ends. See wire.HostPoolRequest for that stream.
func runHub(ctx context.Context, gateway io.ReadWriter, links []*rankLink) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	hub, stops := pool.NewHub(len(links)), make([]context.CancelFunc, len(links))
	for rank, l := range links {
		leased, stop := context.WithCancel(ctx)
		stops[rank] = stop
		running.Go(func() {
			defer stop()
			l.serve(leased, hub, rank)
		})
	}
	running.Go(func() {
		for delay.Sleep(ctx, hubHeartbeat) {
			_, _ = gateway.Write([]byte{0}) // The read below notices a broken stream.
		}
	})
	for {
		rank, err := readByte(gateway)
		if err != nil || int(rank) >= len(stops) {
			return
		}
		stops[rank]()
	}
}

// serve connects a rank to the hub until ctx is cancelled. Once a message is lost, all later calls by the rank fail.
func (l *rankLink) serve(ctx context.Context, hub *pool.Hub, rank int) {
	l.exchange(ctx, hub, rank)
	hub.Leave(rank)
	for delay.Sleep(ctx, failurePause) {
		l.call.Seq, l.call.Data = l.call.Seq+1, pool.Failure("the link to the pool's hub broke")
		_, _ = l.roundTrip(ctx, rank == 0) // The rank may have ended.
	}
}

// exchange passes calls and replies between a rank and the hub until the rank ends or cannot be reached.
func (l *rankLink) exchange(ctx context.Context, hub *pool.Hub, rank int) {
	for reply := pool.Success(nil); ; {
		l.call.Seq, l.call.Data = l.call.Seq+1, reply
		next, err := l.roundTrip(ctx, rank == 0)
		if err != nil || next.Outcome != wire.CallAnswered {
			return
		}
		select {
		case reply = <-hub.Call(rank, next.Data):
		case <-ctx.Done():
			return
		}
	}
}

// roundTrip sends the hub's reply to the rank and returns the rank's next call. If the link fails, the reply is
// repeated through the gateway, and the rank still receives it only once.
func (l *rankLink) roundTrip(ctx context.Context, local bool) (wire.InvokeReply, error) {
	q := l.call
	if local {
		return l.t.invoke(ctx, wire.Caller{ID: l.gateway}, q)
	}
	if l.link == nil && time.Since(l.broke) > redialPause {
		short, cancel := context.WithTimeout(ctx, redialTimeout)
		_ = l.dial(short, redialTimeout) // The gateway remains the path if this fails.
		cancel()
		l.broke = time.Now()
	}
	if l.link != nil {
		next, err := wire.Call(ctx, l.link, l.route.Node, wire.Invoke, q)
		if !wire.Is(err, wire.Unavailable) {
			return next, err
		}
		l.close()
		l.broke, q.Repeat = time.Now(), true
	}
	return wire.Call(ctx, l.t.cfg.Open, l.gateway, wire.ForwardToRank, q)
}

// dial connects to the rank's provider, and fails if the round trip exceeds maxRTT.
func (l *rankLink) dial(ctx context.Context, maxRTT time.Duration) (err error) {
	l.link, err = l.t.cfg.Endpoint.DialDirect(ctx, l.route.Node,
		func(ctx context.Context, token transport.PunchToken, own []string) ([]string, error) {
			rep, err := wire.Call(ctx, l.t.cfg.Open, l.gateway, wire.IntroduceRank,
				wire.IntroduceRequest{Job: l.call.Job, Lease: l.route.Lease, Token: token, Addrs: own})
			return rep.Addrs, err
		})
	if err != nil {
		return fmt.Errorf("connect to %s: %w", l.route.Node.Short(), err)
	}
	if rtt := l.link.Info().RTT; rtt > maxRTT {
		l.close()
		return fmt.Errorf("the round trip to %s takes %v, longer than through the gateway", l.route.Node.Short(), rtt)
	}
	return nil
}

func (l *rankLink) close() {
	if l.link != nil {
		l.link.Close()
		l.link = nil
	}
}
