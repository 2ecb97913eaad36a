package meshtest

import (
	"net"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/mesh/node"
)

// A disk is the state of a node's simulated disk.
type disk struct{ full atomic.Bool }

func (d *disk) freeSpace(string) (uint64, error) {
	if d.full.Load() {
		return 0, nil
	}
	return 1 << 40, nil
}

// FillDisk makes the node's disk report that no space is free, or undoes that. Small writes still succeed.
func (n *Node) FillDisk(full bool) { n.disk.full.Store(full) }

// A diskFS is a keeper's file system on a simulated disk.
type diskFS struct {
	vfs.FS
	disk *disk
}

// GetDiskUsage implements vfs.FS. A disk with space reports too little for the ledger's ballast file, which would only
// cost memory.
func (f diskFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	free, err := f.disk.freeSpace(dir)
	return vfs.DiskUsage{AvailBytes: min(free, 80<<20)}, err
}

// Sever drops the packets between two nodes, which both still reach all others. It replaces the mesh's Filter.
func (m *Mesh) Sever(a, b *Node) {
	between := func(from, to net.Addr) bool {
		return from.String() == a.addr.String() && to.String() == b.addr.String()
	}
	m.Filter(func(p Packet) bool { return !between(p.From, p.To) && !between(p.To, p.From) })
}

// AddTwin starts a node that has the key and the roles of another, but an address and a disk of its own.
func (m *Mesh) AddTwin(of *Node) *Node {
	m.t.Helper()
	c := of.Config
	twin := &Node{Key: of.Key, Config: node.Config{
		Gateway: c.Gateway, Keeper: c.Keeper, Provider: c.Provider, Policy: c.Policy,
	}}
	twin.Config.Ledger.FS = vfs.NewMem()
	m.Add(twin)
	return twin
}
