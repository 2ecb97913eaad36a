package wire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
)

// A Picker chooses among interchangeable nodes, such as the keepers or the gateways, and fails over between them. It
// is an Opener, so that all callers in a process can share what it knows about each node's health.
//
// A crashed or frozen node closes no connection, and QUIC needs 30 seconds to notice. The Picker therefore probes a
// node while a call to it is outstanding, and abandons the call when a probe gets no reply. A slow call to a live node
// is never abandoned. A Picker is safe for concurrent use.
type Picker struct {
	Opener
	// View, if set before first use, gives all users of the Picker the current members. See Current.
	View *View

	mu    sync.Mutex
	nodes map[record.NodeID]*health
}

// health is what a Picker knows about one node.
type health struct {
	replied, failed time.Time
	rtt             time.Duration // duration of the fastest probe; zero before the first
	local           bool          // the node is the caller's own, so it counts as up unless it has failed recently
}

const (
	probeDelay       = 250 * time.Millisecond // Calls that finish within probeDelay cause no probe.
	maxProbeInterval = time.Second
	// A probe times out after probeTimeout plus four round trips.
	probeTimeout = 750 * time.Millisecond
	// firstProbeTimeout applies until a node has replied. It allows for a handshake, and for the fallback to TCP.
	firstProbeTimeout = 1500 * time.Millisecond
	// lastResortTimeout is the probe timeout once every node has failed. It exceeds the dial timeout, so that the
	// caller gets the dial error, which names the cause.
	lastResortTimeout = 6 * time.Second
)

// PickerOf returns o if it is a Picker, and otherwise a new Picker that connects through o.
func PickerOf(o Opener) *Picker {
	if p, ok := o.(*Picker); ok {
		return p
	}
	return &Picker{Opener: o, nodes: map[record.NodeID]*health{}}
}

// Report records that a node has just replied, or failed to reply.
func (p *Picker) Report(id record.NodeID, up bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.healthLocked(id)
	if up {
		h.replied, h.failed = time.Now(), time.Time{}
	} else {
		h.failed = time.Now()
	}
}

// markLocal records that a node is the caller's own. Otherwise it would rank behind every node that has replied first,
// and would never be tried.
func (p *Picker) markLocal(id record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.healthLocked(id).local = true
}

func (p *Picker) healthLocked(id record.NodeID) *health {
	if p.nodes[id] == nil {
		p.nodes[id] = &health{}
	}
	return p.nodes[id]
}

func (p *Picker) healthOf(id record.NodeID) health {
	p.mu.Lock()
	defer p.mu.Unlock()
	return *p.healthLocked(id)
}

// downTTL is how long a node counts as down after it failed. The node is then tried like one that is unknown.
const downTTL = time.Minute

// Down reports whether the node's last call or probe failed recently.
func (p *Picker) Down(id record.NodeID) bool { return p.rank(id) == rankDown }

const (
	rankUp = iota
	rankUnknown
	rankDown
)

func (p *Picker) rank(id record.NodeID) int {
	switch h := p.healthOf(id); {
	case !h.failed.IsZero() && time.Since(h.failed) <= downTTL:
		return rankDown
	case h.local || h.failed.IsZero() && !h.replied.IsZero():
		return rankUp
	}
	return rankUnknown
}

// Order returns the nodes in the order in which to try them: first those that replied, then unknown ones, and last
// those that are down. Nodes of equal health keep the caller's order of preference.
func (p *Picker) Order(ids []record.NodeID) []record.NodeID {
	return slices.SortedStableFunc(slices.Values(ids), func(a, b record.NodeID) int {
		return cmp.Compare(p.rank(a), p.rank(b))
	})
}

// Timeout returns how long a live node may take to answer a probe.
func (p *Picker) Timeout(id record.NodeID) time.Duration {
	if h := p.healthOf(id); h.rtt > 0 {
		return probeTimeout + 4*h.rtt
	}
	return firstProbeTimeout
}

// probe reports whether a node is alive. It sends no request if the node has just replied to another caller.
func (p *Picker) probe(ctx context.Context, id record.NodeID, timeout time.Duration) bool {
	if h := p.healthOf(id); h.failed.IsZero() && time.Since(h.replied) < probeDelay {
		return true
	}
	short, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	begin := time.Now()
	_, err := Call(short, p.Opener, id, Status, StatusRequest{})
	if ctx.Err() != nil {
		return true // The guarded call has ended, so the probe says nothing about the node.
	}
	up := !IsUnreachable(err) && short.Err() == nil
	p.Report(id, up)
	if up {
		p.ReportRTT(id, time.Since(begin))
	}
	return up
}

// Race returns the nodes in Order, after probing them in parallel until one replies. A caller that needs any one of
// them then avoids a dead node's timeout. Race sends no probe if one of the nodes is already known to be up.
func (p *Picker) Race(ctx context.Context, ids []record.NodeID) []record.NodeID {
	if len(ids) > 1 && !slices.ContainsFunc(ids, func(id record.NodeID) bool { return p.rank(id) == rankUp }) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var probes sync.WaitGroup
		for _, id := range ids {
			probes.Go(func() {
				if !p.Down(id) && p.probe(ctx, id, p.Timeout(id)) {
					cancel()
				}
			})
		}
		probes.Wait()
	}
	return p.Order(ids)
}

// ReportRTT records how long a node took to answer a request that needs no work.
func (p *Picker) ReportRTT(id record.NodeID, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.healthLocked(id)
	h.rtt = max(min(cmp.Or(h.rtt, took), took), time.Microsecond)
}

// guard returns a context that is cancelled when the node stops answering probes. A zero timeout means Timeout(id).
// The caller must call release, which waits for the probing goroutine.
func (p *Picker) guard(
	ctx context.Context, id record.NodeID, timeout time.Duration,
) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(probeDelay, func() {
		defer close(done)
		pauses := delay.Backoff(probeDelay, maxProbeInterval)
		for p.probe(ctx, id, cmp.Or(timeout, p.Timeout(id))) {
			if !delay.Sleep(ctx, pauses.NextBackOff()) {
				return
			}
		}
		cancel(unreachable(fmt.Sprintf("node %s does not respond", id.Short())))
	})
	return ctx, func() {
		cancel(nil)
		if !timer.Stop() {
			<-done
		}
	}
}

// Call runs f against one node and cancels it if the node stops responding. It then returns an Unavailable error.
func (p *Picker) Call(ctx context.Context, id record.NodeID, f func(context.Context, record.NodeID) error) error {
	return p.call(ctx, id, 0, f)
}

func (p *Picker) call(
	ctx context.Context, id record.NodeID, timeout time.Duration, f func(context.Context, record.NodeID) error,
) error {
	guarded, release := p.guard(ctx, id, timeout)
	defer release()
	err := f(guarded, id)
	switch {
	case ctx.Err() != nil:
	case err != nil && guarded.Err() != nil:
		return context.Cause(guarded)
	case err == nil || IsUnreachable(err):
		p.Report(id, err == nil)
	}
	return err
}

// Try runs f against the nodes in Order until it returns something other than an Unavailable error. The function must
// be idempotent, because a node that stopped responding may have completed the call. If every node fails, Try returns
// the error of one that replied, if any did. Otherwise it tries the first node again with a longer timeout, in case
// this process or its network is the slow party.
func (p *Picker) Try(ctx context.Context, ids []record.NodeID, f func(context.Context, record.NodeID) error) error {
	if len(ids) == 1 {
		return f(ctx, ids[0])
	}
	var refusal error
	order := p.Order(ids)
	for _, id := range order {
		// A live node has refused the call, so waiting for one that is known to be down would only delay a retry.
		if refusal != nil && p.Down(id) && time.Since(p.healthOf(id).failed) < lastResortTimeout {
			continue
		}
		err := p.Call(ctx, id, f)
		if !Is(err, Unavailable) || ctx.Err() != nil {
			return err
		}
		if !IsUnreachable(err) {
			refusal = cmp.Or(refusal, err)
		}
	}
	if refusal != nil || len(order) == 0 {
		return cmp.Or[error](refusal, Refuse(Unavailable, "no node is known"))
	}
	return p.call(ctx, order[0], lastResortTimeout, f)
}

// CallAny invokes the idempotent unary RPC v on one of the nodes, and fails over like Picker.Try.
func CallAny[Q, R any](ctx context.Context, p *Picker, ids []record.NodeID, v RPC[Q, R], q Q) (r R, err error) {
	err = p.Try(ctx, ids, func(ctx context.Context, id record.NodeID) (err error) {
		r, err = Call(ctx, p.Opener, id, v, q)
		return err
	})
	return r, err
}

// StreamAny invokes the streaming RPC v on one of the nodes and yields its replies. It fails over like Picker.Try, but
// only before the first reply. If the node stops responding later, StreamAny yields an Unavailable error.
func StreamAny[Q, R any](ctx context.Context, p *Picker, ids []record.NodeID, v RPC[Q, R], q Q) iter.Seq2[R, error] {
	return streamAny(ctx, p, ids, func(ctx context.Context, id record.NodeID) iter.Seq2[R, error] {
		return Stream(ctx, p.Opener, id, v, q)
	})
}

// streamGuarded is like Stream, but yields an Unavailable error if the node stops responding.
func streamGuarded[Q, R any](ctx context.Context, p *Picker, id record.NodeID, v RPC[Q, R], q Q) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		ctx, release := p.guard(ctx, id, 0)
		defer release()
		Stream(ctx, p.Opener, id, v, q)(yield)
	}
}

// errInterrupted keeps Picker.Try from failing over when a stream breaks after its first reply.
var errInterrupted = errors.New("the stream was interrupted")

func streamAny[R any](
	ctx context.Context, p *Picker, ids []record.NodeID, open func(context.Context, record.NodeID) iter.Seq2[R, error],
) iter.Seq2[R, error] {
	return func(yield func(R, error) bool) {
		var interrupted error
		err := p.Try(ctx, ids, func(ctx context.Context, id record.NodeID) error {
			if interrupted != nil {
				return errInterrupted
			}
			begun := false
			for r, err := range open(ctx, id) {
				if err != nil && begun {
					interrupted = err
				}
				if err != nil {
					return err
				}
				begun = true
				if !yield(r, nil) {
					break
				}
			}
			return nil
		})
		if err = cmp.Or(interrupted, err); err != nil {
			var none R
			yield(none, err)
		}
	}
}
