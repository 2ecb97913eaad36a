package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

const step = 10 * time.Millisecond

// A fixture is a pool over fake one-slot nodes. Their models generate the tokens 0, 1, 2 and so on, at one picocredit
// per token.
type fixture struct {
	*Pool
	t       *testing.T
	answers sync.WaitGroup

	mu      sync.Mutex
	entries []catalogue.Entry
	nodes   []node
}

type node struct {
	holds             string
	far               time.Duration
	silent, dropReply bool
	wrote             int
	kill              context.CancelFunc
}

func entry(name, hash string) catalogue.Entry {
	return catalogue.Entry{Name: name, Hash: hash, Batch: 4, Context: 1 << 20}
}

func withFixture(t *testing.T, nodes int, c Config, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		w := &fixture{t: t, nodes: make([]node, nodes), entries: []catalogue.Entry{entry("m", "v1")}}
		c.Log = slog.New(slog.DiscardHandler)
		w.Pool = New(func() (all []catalogue.Entry) {
			w.with(func() { all = slices.Clone(w.entries) })
			return
		}, w.start, c)
		ctx, cancel := context.WithCancel(t.Context())
		var run sync.WaitGroup
		run.Go(func() { w.Run(ctx) })
		test(t, w)
		w.answers.Wait()
		cancel()
		run.Wait()
		w.want()
	})
}

func (w *fixture) with(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *fixture) start(_ context.Context, e *catalogue.Entry, avoid []record.NodeID) (Job, error) {
	time.Sleep(10 * step)
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.nodes {
		n, id := &w.nodes[i], record.NodeID{byte(1 + i)}
		if n.holds != "" || slices.Contains(avoid, id) {
			continue
		}
		if e.Hash == "broken" {
			return Job{Node: id}, errors.New("it does not load")
		}
		life, kill := context.WithCancel(context.Background())
		n.holds, n.kill = e.Hash, kill
		return Job{Node: id, Rate: 3_600_000, Escrow: record.Credit, RoundTrip: n.far,
			Renew: time.Now().Add(time.Hour), Call: w.module(n),
			Wait: func(ctx context.Context) error { context.AfterFunc(ctx, kill); <-life.Done(); return life.Err() },
			Stop: func() { w.with(func() { n.holds = "" }) }}, nil
	}
	return Job{}, ErrNoNode
}

func (w *fixture) module(n *node) func(context.Context, []byte) ([]byte, error) {
	answers := map[uint64]*[3]int{}
	return func(ctx context.Context, b []byte) ([]byte, error) {
		for silent := true; silent && ctx.Err() == nil; w.with(func() { silent = n.silent }) {
			time.Sleep(step)
		}
		c, _ := protocol.Decode[protocol.Call](b)
		if c.Reset {
			clear(answers)
		}
		for _, s := range c.Start {
			r, _ := protocol.Decode[protocol.Request](s.Request)
			answers[s.ID] = &[3]int{len(s.Written), r.MaxTokens, r.Options.Adapter}
		}
		var reply protocol.Reply
		for id, a := range answers {
			ev := protocol.Event{ID: id, Kind: protocol.Wrote, Token: int32(a[0]), Prompt: a[2], Work: 1}
			if a[0]++; a[0] > a[1] || slices.Contains(c.Cancel, id) {
				ev.Kind, ev.Work = protocol.Cut, 0
				delete(answers, id)
			}
			reply.Events = append(reply.Events, ev)
		}
		err := ctx.Err()
		w.with(func() {
			n.wrote += len(answers)
			if n.dropReply {
				n.dropReply, err = false, wire.Refuse(wire.Unavailable, "the reply was lost")
			}
		})
		return protocol.Encode(reply), err
	}
}

// ask submits a request and checks that every token arrives once, from one model version, and is charged once. The
// channel reports the longest pause between tokens.
func (w *fixture) ask(model, owner string, tokens int) <-chan time.Duration {
	var paid apikey.Picocredits
	o, err := w.Submit(model, owner, []protocol.Request{{MaxTokens: tokens}}, func(c apikey.Picocredits) error {
		paid += c
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
	done := make(chan time.Duration, 1)
	w.answers.Go(func() {
		defer o.Close()
		var all []Event
		var pause time.Duration
		for err == nil && len(all) <= tokens {
			began := time.Now()
			events, failed := o.Next(context.Background(), time.After(time.Minute))
			all, err, pause = append(all, events...), failed, max(pause, time.Since(began))
			if events == nil {
				err = fmt.Errorf("nothing follows token %d: %v", len(all), failed)
			}
		}
		for i := 0; i < tokens && err == nil; i++ {
			if int(all[i].Token) != i || all[i].Model.Hash != all[0].Model.Hash || int(paid) != tokens {
				err = fmt.Errorf("token %d is %d of %s; paid %d of %d",
					i, all[i].Token, all[i].Model.Hash, paid, tokens)
			}
		}
		done <- pause
		if err != nil {
			w.t.Error(err)
		}
	})
	return done
}

func (w *fixture) want(versions ...string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	var have []string
	for _, n := range w.nodes {
		if n.holds != "" {
			have = append(have, n.holds)
		}
	}
	if !slices.Equal(have, versions) {
		w.t.Errorf("the nodes hold %q, want %q", have, versions)
	}
}

func free(apikey.Picocredits) error { return nil }

func TestStreamsSurviveReplicaLoss(t *testing.T) {
	for name, harm := range map[string]func(*node){
		"reclaimed":    func(n *node) { n.kill() },
		"silent":       func(n *node) { n.silent = true },
		"a reply lost": func(n *node) { n.dropReply = true },
	} {
		withFixture(t, 2, Config{Min: 2}, func(t *testing.T, w *fixture) {
			time.Sleep(time.Second)
			pause := w.ask("m", "", 300)
			time.Sleep(time.Second)
			w.with(func() { harm(&w.nodes[0]) })
			time.Sleep(1500 * time.Millisecond)
			w.with(func() { w.nodes[0].silent = false }) // The late reply of this node must be ignored.
			if d := <-pause; d > time.Second {
				t.Errorf("%s: paused for %v", name, d)
			}
			w.want("v1", "v1")
		})
	}
}

func TestScalesByQueueAndToZero(t *testing.T) {
	withFixture(t, 4, Config{Max: 3, Idle: 10 * time.Second}, func(t *testing.T, w *fixture) {
		time.Sleep(time.Second)
		w.want()
		w.ask("m", "", 3000)
		for range 30 {
			w.ask("m", "", 200)
		}
		time.Sleep(time.Second)
		w.want("v1", "v1", "v1")
		time.Sleep(35 * time.Second)
		w.want("v1")
		time.Sleep(10 * time.Second)
		w.want()
	})
}

func TestNewVersionTakesOver(t *testing.T) {
	for _, tc := range []struct {
		nodes      int
		kill       bool
		next, want string
	}{
		{3, false, "v2", "v2"}, {1, false, "v2", "v2"}, {3, true, "v2", "v2"}, {1, true, "v2", "v2"},
		{2, false, "broken", "v1"},
	} {
		withFixture(t, tc.nodes, Config{}, func(t *testing.T, w *fixture) {
			w.ask("m", "", 2500)
			for i := range 40 {
				w.ask("m", "", 50)
				time.Sleep(time.Second)
				w.with(func() { w.entries[0].Hash = tc.next })
				if i == 5 && tc.kill {
					w.with(func() { w.nodes[0].kill() })
				}
			}
			w.answers.Wait()
			time.Sleep(5 * time.Second)
			w.want(tc.want)
		})
	}
}

func TestRenewedAheadOfItsTimeLimit(t *testing.T) {
	withFixture(t, 2, Config{Min: 1}, func(t *testing.T, w *fixture) {
		time.Sleep(time.Hour + time.Second)
		<-w.ask("m", "", 5)
		w.want("v1")
		if w.nodes[1].wrote != 5 {
			t.Error("the first replica still answers")
		}
	})
}

func TestFairAndBounded(t *testing.T) {
	withFixture(t, 1, Config{Min: 1, Queue: 3}, func(t *testing.T, w *fixture) {
		time.Sleep(time.Second)
		for range 4 + 3 {
			w.ask("m", "greedy", 500)
		}
		if _, err := w.Submit("m", "greedy", make([]protocol.Request, 1), free); err != ErrFull {
			t.Errorf("one more: %v", err)
		}
		time.Sleep(time.Second)
		if d := <-w.ask("m", "modest", 5); d > 2*step {
			t.Errorf("another owner waited %v", d)
		}
	})
}

func TestCancelFreesItsSlot(t *testing.T) {
	withFixture(t, 1, Config{}, func(t *testing.T, w *fixture) {
		o, _ := w.Submit("m", "", slices.Repeat([]protocol.Request{{MaxTokens: 9999}}, 4), free)
		time.Sleep(time.Second)
		next := w.ask("m", "", 5)
		o.Close()
		if <-next > 2*step {
			t.Error("the next had to wait")
		}
	})
}

func TestNearestReplicaIsPreferred(t *testing.T) {
	withFixture(t, 2, Config{Min: 2}, func(t *testing.T, w *fixture) {
		w.with(func() { w.nodes[0].far = 50 * time.Millisecond })
		time.Sleep(time.Second)
		for range 5 {
			w.ask("m", "", 10)
		}
		w.answers.Wait()
		if w.nodes[1].wrote != 40 {
			t.Errorf("the near node wrote %d tokens, want all that it has room for", w.nodes[1].wrote)
		}
	})
}

func TestIdleModelIsEvicted(t *testing.T) {
	withFixture(t, 1, Config{}, func(t *testing.T, w *fixture) {
		<-w.ask("m", "", 5)
		w.with(func() { w.entries = append(w.entries, entry("other", "o1")) })
		<-w.ask(w.Model("other").Name, "", 5)
		w.want("o1")
		w.with(func() { w.entries = nil })
		time.Sleep(2 * time.Second)
		w.want()
	})
}

func TestReportsErrNoNode(t *testing.T) {
	withFixture(t, 0, Config{Min: 1}, func(t *testing.T, w *fixture) {
		o, _ := w.Submit("m", "", make([]protocol.Request, 1), free)
		if _, err := o.Next(t.Context(), time.After(20*time.Second)); err != ErrNoNode || w.Ready() {
			t.Errorf("Next: %v; ready: %t", err, w.Ready())
		}
	})
}

func TestSlowReplicaFailsNoRequest(t *testing.T) {
	withFixture(t, 1, Config{Max: 2}, func(t *testing.T, w *fixture) {
		w.with(func() { w.nodes[0].silent = true })
		for range 6 {
			w.ask("m", "", 5)
		}
		time.Sleep(2 * queueTimeout)
		w.with(func() { w.nodes[0].silent = false })
	})
}

func TestGroupUsesOneModelVersion(t *testing.T) {
	withFixture(t, 2, Config{}, func(t *testing.T, w *fixture) {
		o, _ := w.Submit("m", "", slices.Repeat([]protocol.Request{{MaxTokens: 50}}, 40), free)
		w.with(func() { w.entries[0].Hash = "v2" })
		time.Sleep(10 * time.Second)
		events, err := o.Next(t.Context(), nil)
		w.want("v2")
		if len(events) != 40*51 || slices.ContainsFunc(events, func(e Event) bool {
			return e.Model.Hash != "v1"
		}) {
			t.Errorf("%d events, or some of the new version: %v", len(events), err)
		}
	})
}

func TestNamedNodeGetsTheSecondPrice(t *testing.T) {
	offers := []wire.NodeOffer{
		{Node: record.NodeID{1}, Rate: 10}, {Node: record.NodeID{2}, Rate: 40}, {Rate: 1, Why: []string{"is busy now"}},
	}
	if cheap, expensive := secondPrice(offers[0], offers), secondPrice(offers[1], offers); cheap != 40 ||
		expensive != 61 {
		t.Errorf("%d and %d, want 40 and 61", cheap, expensive)
	}
}
