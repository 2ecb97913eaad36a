package market

import (
	"bytes"
	"maps"
	"slices"

	"idlemesh/ledger/record"
)

// A node that loses coolDownLosses leases in a row is avoided for firstCoolDown. Each further loss after that time
// doubles it, up to maxCoolDown, until the node completes a lease. The times are in ms.
const (
	coolDownLosses               = 3
	firstCoolDown  record.Millis = 60_000
	maxCoolDown    record.Millis = 3_600_000
	// maxLossStreaks limits the nodes whose losses are counted, since every auction reads them.
	maxLossStreaks = 256
)

// A lossStreak holds the leases that a node has lost since it last completed one.
type lossStreak struct {
	losses       int
	last, period record.Millis // the time of the latest counted loss, and the cool-down that it began
}

// trackLosses applies the entry that ends one of a node's leases.
func (b *Book) trackLosses(at record.Millis, id record.NodeID, e record.Entry) {
	s, known := b.streaks[id]
	switch outcome := (Reputation{}).After(at, e); {
	case outcome.Good > 0:
		delete(b.streaks, id)
		return
	case outcome.Bad == 0 || at < s.last+s.period: // One crash loses all of a node's leases at once.
		return
	case !known:
		maps.DeleteFunc(b.streaks, func(_ record.NodeID, s lossStreak) bool { return s.last+2*maxCoolDown < at })
		if len(b.streaks) == maxLossStreaks {
			return
		}
	}
	if s.losses, s.last = s.losses+1, at; s.losses >= coolDownLosses {
		s.period = min(max(2*s.period, firstCoolDown), maxCoolDown)
	}
	b.streaks[id] = s
}

// CoolingDown returns the nodes that keep losing leases, in order. They belong in the Avoid list of every task.
func (b *Book) CoolingDown(now record.Millis) (nodes []record.NodeID) {
	for id, s := range b.streaks {
		if now < s.last+s.period {
			nodes = append(nodes, id)
		}
	}
	slices.SortFunc(nodes, func(x, y record.NodeID) int { return bytes.Compare(x[:], y[:]) })
	return nodes
}
