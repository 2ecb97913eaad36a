package node

import "time"

// settleWait is how long a node that shuts down waits for its gateway to settle its provider's last receipts.
const settleWait = 3 * time.Second

// saveServices takes the last snapshots of the node's durable services, while all its roles still run. A lease that
// the node's own gateway had not settled would count as lost at the next start.
func (n *Node) saveServices() {
	if n.provider == nil || !n.provider.SaveServices() || n.gateway == nil {
		return
	}
	for end := time.Now().Add(settleWait); n.gateway.HostsService() && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
}
