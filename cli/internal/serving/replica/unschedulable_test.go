package replica

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

func TestLaunchIsUnschedulableUnlessWaitingHelps(t *testing.T) {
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

func TestSplitNeedsStagesThatFitDevicesWhichMayBecomeFree(t *testing.T) {
	offer := func(vram uint64, why market.Reason) wire.NodeOffer {
		return wire.NodeOffer{Device: record.Device{VRAM: vram}, Why: []string{market.TooSmall.Explain(), why.Explain()}}
	}
	for name, c := range map[string]struct {
		offers []wire.NodeOffer
		want   bool
	}{
		"busy and closed":    {[]wire.NodeOffer{offer(70, market.Busy), offer(70, market.Later)}, true},
		"another GPU":        {[]wire.NodeOffer{offer(70, market.Busy), offer(70, market.WrongModel)}, false},
		"only the sum holds": {[]wire.NodeOffer{offer(65, market.Busy), offer(75, market.Busy)}, false},
	} {
		devices, _ := devicesForStages(c.offers)
		if stages, _ := acrossNodes(evenLayers{}, devices); (stages != nil) != c.want {
			t.Errorf("%s: the stages are %v", name, stages)
		}
	}
}

func TestNodeThatOpensInSomeDaysIsWorthWaitingFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hours policy.Weekly
		hours.Days[time.Now().UTC().AddDate(0, 0, 4).Weekday()], hours.Until = true, 24*60
		seller := new(meshtest.Node)
		seller.Config.Policy.Windows = []policy.Weekly{hours}
		m, model := simulatedMesh(t, seller)
		if _, err := m.Launch(t.Context(), model, nil); !errors.Is(err, ErrNoNode) || wire.Is(err, wire.NoMatch) {
			t.Errorf("got %v, want an error that waiting cures", err)
		}
	})
}

func TestModelThatHasRunIsNotUnschedulable(t *testing.T) {
	for cause, hasRun := range map[error]bool{
		unschedulableError{ErrNoNode}:                                   false,
		unschedulableError{fmt.Errorf("%w: it has left", ErrNoNode)}:    true,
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
