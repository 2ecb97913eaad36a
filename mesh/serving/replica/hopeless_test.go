package replica

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/wire"
)

func TestLaunchIsHopelessUnlessWaitingHelps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		usual, model := simulatedMesh(t, new(meshtest.Node))
		for name, change := range map[string]func(*Mesh, *catalogue.Entry){
			"gpu":           func(m *Mesh, _ *catalogue.Entry) { m.Terms.Needs.Model = "H100" },
			"device memory": func(_ *Mesh, e *catalogue.Entry) { e.Memory = 1 << 50 },
			"task memory":   func(m *Mesh, _ *catalogue.Entry) { m.Terms.Limits.Memory = 4 << 30 },
		} {
			m, e := usual, *model
			change(&m, &e)
			if _, err := m.Launch(t.Context(), &e, nil); !wire.Is(err, wire.NoMatch) {
				t.Errorf("%s: %v", name, err)
			}
		}
		var err error
		for err == nil {
			_, err = usual.Launch(t.Context(), model, nil)
		}
		if !errors.Is(err, ErrNoNode) || wire.Is(err, wire.NoMatch) {
			t.Errorf("a busy node: %v", err)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		m, model := simulatedMesh(t)
		if _, err := m.Launch(t.Context(), model, nil); !wire.Is(err, wire.NoMatch) {
			t.Errorf("no provider: %v", err)
		}
	})
}

func TestBusyDevicesCountForASplit(t *testing.T) {
	offer := func(vram uint64, why market.Reason) wire.NodeOffer {
		return wire.NodeOffer{Device: record.Device{VRAM: vram}, Why: []string{market.TooSmall.Explain(), why.Explain()}}
	}
	offers := []wire.NodeOffer{offer(1, market.Busy), offer(2, market.Later), offer(4, market.WrongModel)}
	if got := memoryForStages(offers); got != 3 {
		t.Errorf("got %d, want 3", got)
	}
}

func TestModelThatHasRunIsNotHopeless(t *testing.T) {
	for cause, hasRun := range map[error]bool{
		hopelessError{ErrNoNode}:                                        false,
		hopelessError{fmt.Errorf("%w: it has left", ErrNoNode)}:         true,
		wire.Refuse(wire.NoMatch, "the other node's disk is too small"): true,
	} {
		withFixture(t, 1, Config{}, func(t *testing.T, w *fixture) {
			if hasRun {
				<-w.ask("m", "", 1)
			}
			synctest.Wait()
			w.Pool.mu.Lock()
			w.launch = func(context.Context, *catalogue.Entry, []record.NodeID) (Job, error) {
				return Job{}, cause
			}
			w.Pool.mu.Unlock()
			if hasRun {
				w.with(func() { w.nodes[0].kill() })
				synctest.Wait()
			}
			o, _ := w.Submit("m", "", make([]protocol.Request, 1), free)
			if _, err := o.Next(t.Context(), nil); !errors.Is(err, ErrNoNode) || wire.Is(err, wire.NoMatch) == hasRun {
				t.Errorf("has run %t: got %#v", hasRun, err)
			}
		})
	}
}
