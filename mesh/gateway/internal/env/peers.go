package env

import (
	"sync"
	"time"

	"idlemesh/ledger/record"
)

// Peers holds the failure detector's verdicts on the other gateways. A gateway that is alive but has lost the
// ledger counts as down, because it can neither start nor settle a lease.
type Peers struct {
	mu sync.Mutex
	// The downSince map holds the time of each gateway's first failed check, or zero if its last check passed.
	downSince map[record.NodeID]time.Time
}

// Report records the result of a check.
func (p *Peers) Report(id record.NodeID, up bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if up {
		p.downSince[id] = time.Time{}
	} else if p.downSince[id].IsZero() {
		p.downSince[id] = time.Now()
	}
}

// DownFor reports whether a gateway failed its last check, and for how long it has been failing.
func (p *Peers) DownFor(id record.NodeID) (_ time.Duration, down bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	since := p.downSince[id]
	return time.Since(since), !since.IsZero()
}

// IsDown reports whether a gateway failed its last check.
func (p *Peers) IsDown(id record.NodeID) bool {
	_, down := p.DownFor(id)
	return down
}

// List returns the gateways that passed their last check and those that failed it.
func (p *Peers) List() (up, down []record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, since := range p.downSince {
		if since.IsZero() {
			up = append(up, id)
		} else {
			down = append(down, id)
		}
	}
	return up, down
}
