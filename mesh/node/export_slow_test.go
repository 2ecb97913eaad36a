//go:build slow

package node

// LimitStore caps the node's blob store, which otherwise has at least 10 GiB.
func (n *Node) LimitStore(bytes int64) { n.blobs.SetLimit(bytes) }
