package wire

import (
	"bytes"
	"context"
	"crypto"
	"errors"
	"fmt"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/internal/forks"
)

// A MembersRequest asks a node for the mesh's membership chain.
type MembersRequest struct {
	Have uint32 `cbor:"1,keyasint,omitempty"` // number of membership changes that the caller knows
}

// A MembersReply holds a chain for tree.OpenChain. It is empty if the node knows no more changes than the caller, and
// no restoration.
type MembersReply struct {
	Chain []byte `cbor:"1,keyasint,omitempty"`
}

// ForkEvidence is what a machine knows about the forks that restorations have left.
type ForkEvidence = forks.Evidence

// A View is a live view of a mesh's members. It accepts a membership chain from any source, if the chain verifies. It
// only moves forward, unless a team was restored; package forks then chooses the history. A View is safe for concurrent
// use.
type View struct {
	files memberFiles
	learn func(record.Mesh)

	update sync.Mutex // serialises updates, so that readers do not wait for the disk
	key    crypto.Signer
	member record.NodeID
	log    forks.Log

	mu      sync.RWMutex
	mesh    record.Signed[record.Mesh] // Advance can move it further than the chosen fork
	state   forkState
	changed chan struct{} // closed and replaced whenever mesh changes
}

// NewView returns a view that starts at mesh m. It loads and stores the chain in the file at path, unless path is
// empty. The learn callback receives each new version before readers see it, so that they can reach its members.
func NewView(m record.Signed[record.Mesh], path string, learn func(record.Mesh)) (*View, error) {
	v := &View{files: memberFiles(path), learn: learn, mesh: m, changed: make(chan struct{})}
	var err error
	v.state, err = v.files.load(forkState{set: forks.NewSet(m)})
	if supersedes(v.state.set, m.Value) {
		v.mesh = v.state.set.Chosen().Mesh
	}
	return v, err
}

// supersedes reports whether a set's choice replaces a version of the members. It does not if the set lacks that
// version, because the choice has then not considered it.
func supersedes(set forks.Set, m record.Mesh) bool {
	return set.Has(m) && !m.Extends(set.Chosen().Mesh.Value)
}

// WitnessAs has the view sign sightings of dismissals with the key of a member or of its node.
func (v *View) WitnessAs(key crypto.Signer, member record.NodeID) {
	v.update.Lock()
	v.key, v.member = key, member
	v.update.Unlock()
	_ = v.Merge(ForkEvidence{}) // A sighting that cannot be stored is signed again next time.
}

// ProveWith gives a keeper's view the ledger with which it examines the sightings of others.
func (v *View) ProveWith(log forks.Log) {
	v.update.Lock()
	defer v.update.Unlock()
	v.log = log
}

// Mesh returns the mesh with all known membership changes applied. Its Ref is the mesh ID.
func (v *View) Mesh() record.Signed[record.Mesh] {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.mesh
}

// Forks returns all the histories that the view knows.
func (v *View) Forks() forks.Set { return v.current().set }

func (v *View) current() forkState {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.state
}

// Chain returns the chosen chain and the number of changes that it proves.
func (v *View) Chain() ([]byte, uint32) {
	chosen := v.Forks().Chosen()
	return chosen.Chain, chosen.Mesh.Value.MemberChanges()
}

// Reply answers a request for the chain.
func (v *View) Reply(q MembersRequest) (rep MembersReply) {
	if chain, proven := v.Chain(); proven > q.Have || v.Forks().HasRestoration() {
		rep.Chain = chain
	}
	return rep
}

// Advance moves the view to m, which a keeper has read from its own ledger. The keeper needs the new members before it
// can collect the signatures for a chain.
func (v *View) Advance(m record.Signed[record.Mesh]) {
	v.update.Lock()
	defer v.update.Unlock()
	if known := v.Mesh().Value; m.Value.MemberChanges() > known.MemberChanges() && m.Value.Extends(known) {
		v.moveTo(m)
	}
}

func (v *View) moveTo(m record.Signed[record.Mesh]) {
	v.learn(m.Value)
	v.mu.Lock()
	defer v.mu.Unlock()
	close(v.changed)
	v.mesh, v.changed = m, make(chan struct{})
}

// Accept verifies a chain, stores it if it is new, and applies it if it is the chosen one. A chain that contradicts the
// known changes without a restoration is rejected, because removed keepers could sign one. The view also advances if
// storing fails.
func (v *View) Accept(chain []byte) error { return v.Merge(ForkEvidence{Chains: [][]byte{chain}}) }

// Merge is like Accept for all of another machine's evidence.
func (v *View) Merge(e ForkEvidence) error { return v.merge(e, false) }

// Reload applies what other processes have stored.
func (v *View) Reload() error {
	v.update.Lock()
	defer v.update.Unlock()
	state, err := v.files.load(v.current())
	v.publish(state)
	return err
}

func (v *View) merge(e ForkEvidence, isReported bool) error {
	v.update.Lock()
	defer v.update.Unlock()
	old := v.current()
	next, err := v.apply(old, e, isReported)
	if next.equal(old) {
		return err
	}
	// Another process of the home may have stored what this one must not overwrite.
	stored, _ := v.files.load(old)
	next, err = v.apply(stored, e, isReported)
	if known := v.Mesh().Value; !known.Extends(next.set.Chosen().Mesh.Value) && !supersedes(next.set, known) {
		return fmt.Errorf("%w: it contradicts the known membership changes", tree.ErrChain)
	}
	err = errors.Join(err, v.files.store(next))
	v.publish(next)
	return err
}

func (v *View) apply(old forkState, e ForkEvidence, isReported bool) (forkState, error) {
	set, err := old.set.Merge(e, v.log)
	if v.key != nil {
		var errSign error
		set, errSign = set.Witnessed(v.key, v.member)
		err = errors.Join(err, errSign)
	}
	return forkState{set, sameEvidence(set, old.set) && (old.isReported || isReported)}, err
}

func (v *View) publish(state forkState) {
	v.mu.Lock()
	v.state = state
	v.mu.Unlock()
	if supersedes(state.set, v.Mesh().Value) {
		v.moveTo(state.set.Chosen().Mesh)
	}
}

// ErrOtherFork is returned by View.Fetch if the node has sent the chain of a losing fork.
var ErrOtherFork error = &Error{
	Code: Unavailable, Text: "the team was split, and this node has followed the other side", Next: "try again",
}

// Fetch asks one node for its chain and accepts it. It exchanges the evidence about forks if that node follows another
// one, or is a keeper that may lack some.
func (v *View) Fetch(ctx context.Context, o Opener, from record.NodeID) error {
	var q MembersRequest
	if !v.Forks().HasRestoration() {
		_, q.Have = v.Chain()
	}
	rep, err := Call(ctx, o, from, Members, q)
	if err != nil {
		return err
	}
	if v.isRival(rep.Chain) {
		_ = v.Exchange(ctx, o, from) // A node of 8da145ad has nothing but its chain.
	}
	if len(rep.Chain) > 0 {
		err = v.Accept(rep.Chain)
	}
	if errors.Is(err, tree.ErrChain) { // Callers fail over to another source.
		return Refuse(Unavailable, fmt.Sprintf("node %s: %v", from.Short(), err))
	}
	if v.isRival(rep.Chain) { // The caller looks for that fork's keeper, who may need the evidence.
		return errors.Join(ErrOtherFork, err)
	}
	_, isKeeper := v.Mesh().Value.Keeper(from)
	if state := v.current(); isKeeper && !state.isReported && !state.set.IsPlain() {
		_ = v.Exchange(ctx, o, from) // The next call tries again.
	}
	return err
}

// isRival reports whether a chain verifies, and parts from the chosen one.
func (v *View) isRival(chain []byte) bool {
	chosen := v.Forks().Chosen()
	if len(chain) == 0 || bytes.Equal(chain, chosen.Chain) {
		return false
	}
	m, err := tree.OpenChain(chain, chosen.Mesh)
	return err == nil && !m.Value.Extends(chosen.Mesh.Value) && !chosen.Mesh.Value.Extends(m.Value)
}

// Exchange gives a node the view's evidence about forks, and merges that node's.
func (v *View) Exchange(ctx context.Context, o Opener, with record.NodeID) error {
	theirs, err := Call(ctx, o, with, ExchangeForks, v.Forks().Evidence())
	if err != nil {
		return err
	}
	_, isKeeper := v.Mesh().Value.Keeper(with)
	return v.merge(theirs, isKeeper)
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
