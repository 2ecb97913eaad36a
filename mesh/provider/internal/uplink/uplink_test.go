package uplink

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// rankedSet returns a set whose survey has found a mesh's gateways to be near in their order.
func rankedSet() (*Set, record.Mesh) {
	var m record.Mesh
	for i := range wire.MaxUplinks + 2 {
		m.Gateways = append(m.Gateways, record.Member{Key: record.PublicKey{byte(i)}})
	}
	u := New(record.NodeID{}, nil)
	u.surveyed, u.ranking, u.nextSurvey = wire.IDs(m.Gateways), wire.IDs(m.Gateways), time.Now().Add(time.Hour)
	return u, m
}

func TestFailedUplinkIsReplacedForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, m := rankedSet()
		nearest := slices.Clone(u.Choose(t.Context(), m))
		refusal := errors.New("no answer")
		if !u.Report(nearest[0], refusal) || u.Report(nearest[0], refusal) {
			t.Error("only the first failure must ask for a replacement")
		}
		if got := u.Problems(m); len(got) != 1 || got[0].Blocking {
			t.Errorf("the problems are %+v", got)
		}
		if got := u.Choose(t.Context(), m); !slices.Equal(got, u.ranking[1:1+wire.MaxUplinks]) {
			t.Errorf("after the failure, the uplinks are %v", got)
		}
		time.Sleep(2 * uplinkBackoff)
		if got := u.Choose(t.Context(), m); !slices.Equal(got, nearest) {
			t.Errorf("after the backoff, the uplinks are %v", got)
		}
	})
}

func TestOtherGatewayIsIdleAfterItsLastUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, m := rankedSet()
		u.Choose(t.Context(), m)
		others := u.ranking[wire.MaxUplinks:]
		u.MarkUsed(others[0])
		if got := u.idle(m, false); !slices.Equal(got, others[1:]) {
			t.Errorf("at first, %v are idle", got)
		}
		time.Sleep(2 * dialBackIdle)
		if got := u.idle(m, false); !slices.Equal(got, others) {
			t.Errorf("later, %v are idle", got)
		}
	})
}

func TestEquallyNearGatewaysShareTheProviders(t *testing.T) {
	a, b, far, silent := record.NodeID{1}, record.NodeID{2}, record.NodeID{3}, record.NodeID{4}
	rtts := map[record.NodeID]time.Duration{a: time.Millisecond, b: rttTie / 2, far: 3 * rttTie}
	first := map[record.NodeID]int{}
	for i := range 100 {
		ranking := rankGateways(record.NodeID{byte(i)}, []record.NodeID{silent, far, b, a}, rtts)
		first[ranking[0]]++
		if ranking[2] != far || ranking[3] != silent {
			t.Fatalf("the ranking is %v", ranking)
		}
	}
	if first[a] < 30 || first[b] < 30 {
		t.Errorf("the first choices are %v", first)
	}
}
