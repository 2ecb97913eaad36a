package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
)

// A MembersRequest asks a node for the mesh's membership chain.
type MembersRequest struct {
	Have uint32 `cbor:"1,keyasint,omitempty"` // number of membership changes that the caller knows
}

// A MembersReply holds a chain for tree.OpenChain. It is empty if the node knows no more changes than the caller.
type MembersReply struct {
	Chain []byte `cbor:"1,keyasint,omitempty"`
}

// A View is a live view of a mesh's members. It only moves forward: it accepts a membership chain from any source, if
// the chain verifies and extends the known one. A View is safe for concurrent use.
type View struct {
	path  string
	learn func(record.Mesh)

	update sync.Mutex // serialises updates, so that readers do not wait for the disk

	mu      sync.RWMutex
	mesh    record.Signed[record.Mesh]
	chain   []byte
	proven  uint32        // number of changes in chain; Advance can move mesh further
	changed chan struct{} // closed and replaced whenever mesh changes
}

// NewView returns a view that starts at mesh m. It loads and stores the chain in the file at path, unless path is
// empty. The learn callback receives each new version before readers see it, so that they can reach its members.
func NewView(m record.Signed[record.Mesh], path string, learn func(record.Mesh)) (*View, error) {
	v := &View{path: path, learn: learn, mesh: m, changed: make(chan struct{})}
	stored, chain, err := ReadChain(path, m)
	if chain != nil && stored.Value.Extends(m.Value) {
		v.mesh, v.chain, v.proven = stored, chain, stored.Value.MemberChanges()
	}
	return v, err
}

// ReadChain verifies the membership chain in a file, and returns it and the mesh that results from it. If the file
// does not exist, ReadChain returns m and no chain.
func ReadChain(path string, m record.Signed[record.Mesh]) (record.Signed[record.Mesh], []byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil, nil
	}
	if err != nil {
		return m, nil, err
	}
	defer f.Close()
	chain, err := io.ReadAll(io.LimitReader(f, tree.MaxChain+1))
	if err == nil {
		m, err = tree.OpenChain(chain, m)
	}
	if err != nil {
		return m, nil, fmt.Errorf("%s: %w", path, err)
	}
	return m, chain, nil
}

// Mesh returns the mesh with all known membership changes applied. Its Ref is the mesh ID.
func (v *View) Mesh() record.Signed[record.Mesh] {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.mesh
}

// Chain returns the newest chain and the number of changes that it proves.
func (v *View) Chain() ([]byte, uint32) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.chain, v.proven
}

// Advance moves the view to m, which a keeper has read from its own ledger. The keeper needs the new members before it
// can collect the signatures for a chain.
func (v *View) Advance(m record.Signed[record.Mesh]) {
	v.update.Lock()
	defer v.update.Unlock()
	v.advance(m)
}

func (v *View) advance(m record.Signed[record.Mesh]) {
	if known := v.Mesh().Value; m.Value.MemberChanges() <= known.MemberChanges() || !m.Value.Extends(known) {
		return
	}
	v.learn(m.Value)
	v.mu.Lock()
	defer v.mu.Unlock()
	close(v.changed)
	v.mesh, v.changed = m, make(chan struct{})
}

// Accept verifies a chain and, if it is newer than the known one, applies and stores it. A chain that contradicts the
// known changes is rejected, because removed keepers could sign one. The view also advances if storing fails.
func (v *View) Accept(chain []byte) error {
	v.update.Lock()
	defer v.update.Unlock()
	known := v.Mesh()
	m, err := tree.OpenChain(chain, known)
	if err != nil {
		return err
	}
	if !m.Value.Extends(known.Value) && !known.Value.Extends(m.Value) {
		return fmt.Errorf("%w: it contradicts the known membership changes", tree.ErrChain)
	}
	if _, proven := v.Chain(); m.Value.MemberChanges() <= proven {
		return nil
	}
	if v.path != "" {
		if err = atomicfile.WriteFile(v.path, chain); err != nil {
			err = fmt.Errorf("store the membership chain: %w", err)
		}
	}
	v.mu.Lock()
	v.chain, v.proven = chain, m.Value.MemberChanges()
	v.mu.Unlock()
	v.advance(m)
	return err
}

// Fetch asks one node for a newer chain and accepts it.
func (v *View) Fetch(ctx context.Context, o Opener, from record.NodeID) error {
	_, proven := v.Chain()
	rep, err := Call(ctx, o, from, Members, MembersRequest{Have: proven})
	if err != nil || len(rep.Chain) == 0 {
		return err
	}
	if err = v.Accept(rep.Chain); errors.Is(err, tree.ErrChain) { // Callers fail over to another source.
		return Refuse(Unavailable, fmt.Sprintf("node %s: %v", from.Short(), err))
	}
	return err
}

// Current returns the mesh with the members now in force, if o is a Picker with a View. Otherwise it returns m.
func Current(o Opener, m record.Mesh) record.Mesh {
	if p, ok := o.(*Picker); ok && p.View != nil {
		return p.View.Mesh().Value
	}
	return m
}

// MembersChanged returns a channel that is closed when the result of Current next changes. Call it before Current, so
// that no change is missed.
func MembersChanged(o Opener) <-chan struct{} {
	p, ok := o.(*Picker)
	if !ok || p.View == nil {
		return nil
	}
	p.View.mu.RLock()
	defer p.View.mu.RUnlock()
	return p.View.changed
}

// IDs returns the node IDs of the given members.
func IDs(members []record.Member) []record.NodeID {
	ids := make([]record.NodeID, len(members))
	for i, x := range members {
		ids[i] = x.Key.ID()
	}
	return ids
}
