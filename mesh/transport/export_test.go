package transport

import "idlemesh/ledger/record"

// AgeRoute backdates the peer's last UDP failure, so that the next Open retries UDP.
func (e *Endpoint) AgeRoute(id record.NodeID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := e.routes[id]
	r.udpFailedAt = r.udpFailedAt.Add(-udpRetryInterval)
	e.routes[id] = r
}
