package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/internal/clock"
	"idlemesh/mesh/wire"
)

const (
	clockCheckEvery = 30 * time.Second
	clockRetryEvery = 2 * time.Second // replaces clockCheckEvery while the clock is in doubt
	clockTimeout    = 2 * time.Second
	maxClockPeers   = 7
)

// A clockCheck is the state of the comparison of a node's clock with its peers' clocks.
type clockCheck struct {
	problem  atomic.Pointer[wire.Problem]
	offset   atomic.Int64  // how far the system clock is ahead of the peers' time, in nanoseconds
	answered chan struct{} // closed once a peer has answered, or if there is none to wait for
	once     sync.Once
}

// clockPeers describes the nodes with which a node compares its clock.
type clockPeers struct {
	ids  []record.NodeID
	name string
	// trusted is set for the keepers. A gateway or keeper uses the time of their majority if its own clock is wrong.
	trusted bool
}

func (n *Node) clockPeers() clockPeers {
	m := n.current()
	switch {
	case !n.cfg.Gateway && !n.cfg.Keeper:
		return clockPeers{ids: n.gateways(), name: "gateways"}
	case !n.cfg.Keeper || len(m.Keepers) > 1:
		return clockPeers{ids: wire.IDs(m.Keepers), name: "keepers", trusted: true}
	}
	ids := wire.IDs(m.Gateways)
	if n.gateway != nil {
		ids = append(ids, n.gateway.Providers()...)
	}
	ids = slices.DeleteFunc(ids, func(id record.NodeID) bool { return id == n.ID() })
	return clockPeers{ids: ids[:min(len(ids), maxClockPeers)], name: "other nodes"}
}

// watchClock compares the clock with the peers' at intervals and after each jump, until ctx is cancelled.
func (n *Node) watchClock(ctx context.Context) error {
	for {
		every := clockCheckEvery
		if settled := n.checkClock(ctx); !settled {
			every = clockRetryEvery
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.clock.Jumped():
		case <-time.After(every):
		}
	}
}

// askTime returns the peers' times as of now. It does not wait for the others once a majority agrees.
func (n *Node) askTime(ctx context.Context, peers clockPeers) (times []time.Time) {
	var asked sync.WaitGroup
	defer asked.Wait()
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()
	type answer struct {
		atBegin time.Time // the peer's time when the questions were sent
		err     error
	}
	begin, answers := time.Now(), make(chan answer, len(peers.ids))
	for _, id := range peers.ids {
		asked.Go(func() {
			t, err := n.timeOf(ctx, id)
			answers <- answer{t.Add(-time.Since(begin)), err}
		})
	}
	for range peers.ids {
		if a := <-answers; a.err == nil {
			times = append(times, a.atBegin)
		}
		if _, ok := clock.Agreed(times, len(peers.ids)/2+1); ok {
			break
		}
	}
	for i := range times {
		times[i] = times[i].Add(time.Since(begin))
	}
	return times
}

// timeOf returns a peer's time. Gateways and keepers compare system clocks, so that no node is confirmed by a peer that
// has only taken its time. Other nodes need the time that their gateways use.
func (n *Node) timeOf(ctx context.Context, id record.NodeID) (time.Time, error) {
	if id == n.ID() {
		return n.clock.System(), nil
	}
	rep, err := wire.Call(ctx, n.endpoint, id, wire.Health, wire.StatusRequest{})
	if n.cfg.Gateway || n.cfg.Keeper {
		return rep.SystemTime.Time(), err
	}
	return rep.Time.Time(), err
}

// checkClock chooses the time that the node uses, and reports whether the peers have confirmed the system clock.
func (n *Node) checkClock(ctx context.Context) (settled bool) {
	peers, state := n.clockPeers(), &n.clockCheck
	sole := n.cfg.Keeper && !peers.trusted
	if sole {
		state.once.Do(func() { close(state.answered) })
	}
	times := n.askTime(ctx, peers)
	quorum := len(times)/2 + 1
	if peers.trusted {
		quorum = max(quorum, min(len(peers.ids)/2+1, int(n.current().Quorum)))
	}
	agreed, ok := clock.Agreed(times, quorum)
	var problem *wire.Problem
	switch {
	case ok:
		problem = n.adoptTime(agreed, peers, sole && len(times) == 1)
	case sole: // No one can contradict the system clock.
		n.clock.Set(n.clock.System())
		ok = true
	case len(times) >= quorum:
		problem = &wire.Problem{Kind: wire.ProblemClock,
			Detail: fmt.Sprintf("the clocks of the %s disagree; see meshctl mesh status", peers.name)}
	case n.clock.Detached():
		problem = &wire.Problem{Kind: wire.ProblemClock,
			Detail: fmt.Sprintf("this machine's clock has jumped, and the %s cannot be reached to confirm it", peers.name)}
	}
	state.problem.Store(problem)
	if own := slices.Contains(peers.ids, n.ID()); ok || len(times) > 1 || len(times) == 1 && !own {
		state.once.Do(func() { close(state.answered) })
	}
	return ok && problem == nil
}

// adoptTime chooses between the system clock, the time in use and the time on which the peers agree. It returns a
// problem if they contradict the system clock. A single untrusted peer counts only if it confirms the time from before
// a jump.
func (n *Node) adoptTime(agreed time.Time, peers clockPeers, single bool) *wire.Problem {
	system, inUse := n.clock.System(), n.clock.Now()
	ahead := system.Sub(agreed)
	n.clockCheck.offset.Store(int64(ahead))
	direction, effect, blocking := "ahead of", "the node uses their time", false
	if ahead < 0 {
		direction = "behind"
	}
	switch {
	case ahead.Abs() <= clock.MaxSkew:
		n.clock.Set(system)
		return nil
	case inUse.Sub(agreed).Abs() <= clock.MaxSkew/2:
	case peers.trusted:
		n.clock.Set(agreed)
	case inUse.Sub(agreed).Abs() <= clock.MaxSkew:
	default:
		// A provider's hours follow its own clock, and the only keeper must not let strangers set ledger time.
		n.clock.Set(system)
		if single {
			return nil
		}
		effect, blocking = "the node cannot trade with them", !n.cfg.Keeper
	}
	return &wire.Problem{Kind: wire.ProblemClock, Blocking: blocking, Detail: fmt.Sprintf(
		"this machine's clock is %s %s that of the %s, so %s; set the clock and enable NTP",
		humanize.Span(record.Span(ahead.Abs())), direction, peers.name, effect)}
}

// afterClockCheck returns a function that calls run once the clock has been compared with a keeper's. A gateway that
// started with a wrong clock would otherwise expire its jobs.
func (n *Node) afterClockCheck(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-n.clockCheck.answered:
		case <-ctx.Done():
		}
		return run(ctx)
	}
}

// clockFault returns an error while the node's clock keeps it from trading.
func (n *Node) clockFault() error {
	if p := n.clockCheck.problem.Load(); p != nil && p.Blocking {
		return errors.New("this machine's clock is wrong")
	}
	return nil
}
