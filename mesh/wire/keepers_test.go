package wire_test

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// The keepers type is a fake set of keepers, each with its own handler for the Head RPC.
type keepers struct {
	mu    sync.Mutex
	asked []record.NodeID
	heads map[record.NodeID]func(context.Context) (wire.HeadReply, error)
}

func (k *keepers) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	ask := func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.asked = append(k.asked, to)
	}
	f, ok := k.heads[to]
	if !ok {
		ask()
		return nil, errors.New("no path to peer")
	}
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone }}
	wire.Handle(m, wire.Head,
		func(ctx context.Context, _ wire.Caller, _ wire.HeadRequest) (wire.HeadReply, error) {
			ask()
			return f(ctx)
		})
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{}, there)
	return here, nil
}

// takeAsked returns the number of keepers that were asked since the previous call.
func (k *keepers) takeAsked() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	n := len(k.asked)
	k.asked = nil
	return n
}

func silent(ctx context.Context) (wire.HeadReply, error) {
	<-ctx.Done()
	return wire.HeadReply{}, ctx.Err()
}

func slow(context.Context) (wire.HeadReply, error) {
	time.Sleep(4 * time.Second)
	return wire.HeadReply{Size: 7}, nil
}

func busy(context.Context) (wire.HeadReply, error) {
	return wire.HeadReply{}, wire.Refuse(wire.Unavailable, "busy")
}

func bad(context.Context) (wire.HeadReply, error) {
	return wire.HeadReply{}, wire.Refuse(wire.Invalid, "bad")
}

func fine(context.Context) (wire.HeadReply, error) { return wire.HeadReply{Size: 7}, nil }

// TestKeeperFailover checks that a request moves to another keeper when one is unavailable, that the keeper which
// responded is tried first next time, and that other errors are final.
func TestKeeperFailover(t *testing.T) {
	type head = func(context.Context) (wire.HeadReply, error)
	for name, tc := range map[string]struct {
		heads []head // nil is an unreachable keeper
		me    int    // index of the caller's own keeper, or -1
		want  uint64
		code  wire.Code
		asked int
		wait  time.Duration // maximum elapsed time
	}{
		"the first answers":                       {[]head{fine, bad, bad}, -1, 7, 0, 1, 0},
		"the caller's own keeper is tried first":  {[]head{bad, bad, fine}, 2, 7, 0, 1, 0},
		"two are unavailable":                     {[]head{nil, busy, fine}, -1, 7, 0, 3, 0},
		"one is silent":                           {[]head{silent, fine, bad}, -1, 7, 0, 2, 2 * time.Second},
		"only a slow keeper responds":             {[]head{busy, slow, nil}, -1, 7, 0, 4, 6 * time.Second},
		"a rejection is final":                    {[]head{bad, fine, fine}, -1, 0, wire.Invalid, 1, 0},
		"all are unavailable":                     {[]head{busy, nil, busy}, -1, 0, wire.Unavailable, 3, 0},
		"a single keeper has no failover timeout": {[]head{silent}, -1, 0, wire.Unavailable, 1, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k, m, me := &keepers{heads: map[record.NodeID]head{}}, record.Mesh{}, record.NodeID{}
				for i, h := range tc.heads {
					key := record.PublicKey{byte(i + 1)}
					m.Keepers = append(m.Keepers, record.Member{Key: key})
					if h != nil {
						k.heads[key.ID()] = h
					}
					if i == tc.me {
						me = key.ID()
					}
				}
				ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, wire.Refuse(wire.Unavailable, "late"))
				defer cancel()
				all, from := wire.KeepersOf(m, k, me), time.Now()
				rep, err := wire.Ask(ctx, all, wire.Head, wire.HeadRequest{})
				if asked := k.takeAsked(); rep.Size != tc.want || (err == nil) != (tc.want > 0) ||
					err != nil && !wire.Is(err, tc.code) || asked != tc.asked {
					t.Errorf("%+v, %v after asking %d", rep, err, asked)
				}
				if d := time.Since(from); d > tc.wait {
					t.Errorf("it took %v", d)
				}
				if tc.want > 0 && tc.asked < 4 {
					_, err := wire.Ask(ctx, all, wire.Head, wire.HeadRequest{})
					if asked := k.takeAsked(); err != nil || asked != 1 {
						t.Errorf("the second call tried %d keepers (%v), want 1", asked, err)
					}
				}
			})
		})
	}
}

func TestNodeReturnsToItsOwnKeeper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, other := record.PublicKey{1}, record.PublicKey{2}
		k := &keepers{heads: map[record.NodeID]func(context.Context) (wire.HeadReply, error){
			own.ID(): busy, other.ID(): fine,
		}}
		all := wire.KeepersOf(record.Mesh{Keepers: []record.Member{{Key: own}, {Key: other}}}, k, own.ID())
		check := func(when string, want ...record.NodeID) {
			k.takeAsked()
			_, err := wire.Ask(t.Context(), all, wire.Head, wire.HeadRequest{})
			if err != nil || !slices.Equal(k.asked, want) {
				t.Errorf("%s, the node asked %v (%v), want %v", when, k.asked, err, want)
			}
		}
		check("while its keeper catches up", own.ID(), other.ID())
		k.heads[own.ID()] = fine
		check("just after that failure", other.ID())
		time.Sleep(time.Minute)
		check("a minute later", own.ID())
	})
}

// A node's other requests share its Picker, and may have heard from another keeper first.
func TestOwnKeeperIsPreferredWhicheverRepliedFirst(t *testing.T) {
	own, other := record.PublicKey{1}, record.PublicKey{2}
	for name, history := range map[string]func(*wire.Picker){
		"it was never asked": func(*wire.Picker) {},
		"it failed long ago": func(p *wire.Picker) { p.Report(own.ID(), false); time.Sleep(time.Hour) },
	} {
		synctest.Test(t, func(t *testing.T) {
			k := &keepers{heads: map[record.NodeID]func(context.Context) (wire.HeadReply, error){
				own.ID(): fine, other.ID(): fine,
			}}
			p := wire.PickerOf(k)
			all := wire.KeepersOf(record.Mesh{Keepers: []record.Member{{Key: other}, {Key: own}}}, p, own.ID())
			p.Report(other.ID(), true)
			history(p)
			_, err := wire.Ask(t.Context(), all, wire.Head, wire.HeadRequest{})
			if err != nil || !slices.Equal(k.asked, []record.NodeID{own.ID()}) {
				t.Errorf("%s: the node asked %v (%v), want only its own keeper", name, k.asked, err)
			}
		})
	}
}

// A frozenNode accepts no stream for one node, and passes the others on.
type frozenNode struct {
	wire.Opener
	id record.NodeID
}

func (f frozenNode) Open(ctx context.Context, to record.NodeID, protocol string) (io.ReadWriteCloser, error) {
	if to == f.id {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return f.Opener.Open(ctx, to, protocol)
}

func TestRacePutsALiveNodeFirstWithoutWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		frozen, live := record.NodeID{1}, record.NodeID{2}
		nodes := &keepers{heads: map[record.NodeID]func(context.Context) (wire.HeadReply, error){live: fine}}
		p, begin := wire.PickerOf(frozenNode{nodes, frozen}), time.Now()
		order := p.Race(t.Context(), []record.NodeID{frozen, live})
		if order[0] != live || time.Since(begin) != 0 || p.Down(frozen) {
			t.Errorf("after %v the order is %v; the slower node must come second, and not count as down",
				time.Since(begin), order)
		}
	})
}
