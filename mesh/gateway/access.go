package gateway

import "idlemesh/ledger/record"

// MayWrite reports whether a peer may upload blobs. To protect the disk, uploads are limited to tenants that have
// credits and providers that hold a lease from this gateway.
func (g *Gateway) MayWrite(peer record.NodeID) bool { return g.storage.MayWrite(peer) }

// MayRead reports whether a peer may fetch a blob from this gateway.
func (g *Gateway) MayRead(peer record.NodeID, ref record.Ref) bool {
	return g.storage.MayRead(peer, ref)
}

// MayStore reports whether a blob fits in the peer's quota, and charges it to the quota if so. A provider gets an
// additional allowance for the outputs of its running leases.
func (g *Gateway) MayStore(peer record.NodeID, ref record.Ref, size int64) bool {
	return g.storage.MayStore(peer, ref, size)
}

// MayUse reports whether a peer may use a blob without uploading it. That is so if the peer has uploaded the blob
// before, if it may download the blob anyway, or if a job has made the blob public. Any other blob must appear to be
// missing, because knowing a hash grants no access.
func (g *Gateway) MayUse(peer record.NodeID, ref record.Ref) bool { return g.storage.MayUse(peer, ref) }

// Uploaded records that a peer has sent blobs in full, so that its jobs may use them.
func (g *Gateway) Uploaded(peer record.NodeID, refs ...record.Ref) { g.storage.Uploaded(peer, refs...) }
