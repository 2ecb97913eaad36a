package forks

import (
	"crypto"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A Sighting says that its signer has followed a history in which a change dismisses an operator.
type Sighting struct {
	Change record.Ref `cbor:"1,keyasint"` // see tree.Link.Leaf
}

// Type implements record.Record.
func (Sighting) Type() record.Type { return "idlemesh/sighting" }

// A Testimony is a sighting with the entry by which its signer has become a member, or a member's node. The entry is
// proved against the log from which a restoration starts. The replaced keepers cannot add to that log, so they cannot
// invent a witness.
type Testimony struct {
	Sighting record.Signed[Sighting] `cbor:"1,keyasint"`
	Index    uint64                  `cbor:"2,keyasint"`
	Leaf     []byte                  `cbor:"3,keyasint"`
	Path     []record.Ref            `cbor:"4,keyasint,omitempty"`
}

// A Log is the ledger of a keeper.
type Log interface {
	// Admission returns the entry for which MemberAdmitting accepts a key.
	Admission(key record.NodeID) (index uint64, member record.NodeID, found bool)
	// ProveUnder returns the inclusion proof of an entry among the first head.Size.
	ProveUnder(head tree.Head, index uint64) (tree.Proof, error)
}

// MemberAdmitting returns the member who has joined with a key in an entry, or has become the owner of its node.
func MemberAdmitting(key record.NodeID, e record.Signed[record.Entry]) (member record.NodeID, ok bool) {
	joins := e.Value.Join != nil && e.By() == key
	owns := e.Value.Own != nil && e.Value.Own.Node != nil && e.Value.Own.Node.By() == key
	return e.By(), joins || owns
}

// mayWitness reports whether a member's sighting of a change adds to the word of the keepers that have recorded it.
func mayWitness(member record.NodeID, c change) bool { return !WasMint(member, c.after) }

// WasMint reports whether a key is or was a mesh's mint. Such a key may be on a machine that has been stolen.
func WasMint(key record.NodeID, m record.Mesh) bool {
	return slices.ContainsFunc(m.Since(0), func(version record.Mesh) bool { return version.Mint.ID() == key })
}

// proves reports whether a testimony is that of another member about a change, for those who know a restoration.
func (t Testimony) proves(c, restoration change) bool {
	if t.Sighting.Value.Change != c.Leaf {
		return false
	}
	admission, err := tree.CheckUnder(tree.Proof{Index: t.Index, Leaf: t.Leaf, Path: t.Path}, restoration.Before)
	if err != nil {
		return false
	}
	member, ok := MemberAdmitting(t.Sighting.By(), admission.Entry)
	return ok && mayWitness(member, c)
}

func (s Set) isProved(c, restoration change) bool {
	return slices.ContainsFunc(s.testimonies, func(t Testimony) bool { return t.proves(c, restoration) })
}

// isSeen reports whether a change counts against a restoration. A machine needs no proof for what it knows firsthand,
// because the restoration's author chooses the log that proofs refer to.
func (s Set) isSeen(c, restoration change) bool {
	return len(s.sightingsOf(c)) > 0 || s.isProved(c, restoration)
}

func (s Set) sightingsOf(c change) []record.Signed[Sighting] {
	isOther := func(x record.Signed[Sighting]) bool { return x.Value.Change != c.Leaf }
	return slices.DeleteFunc(slices.Clone(s.sightings), isOther)
}

// maxSightings limits the firsthand sightings of one change.
const maxSightings = 8

// addSighting accepts a member's sighting of a change as firsthand.
func (s *Set) addSighting(x record.Signed[Sighting], member record.NodeID, c change) {
	known := s.sightingsOf(c)
	isKnown := slices.ContainsFunc(known, func(y record.Signed[Sighting]) bool { return y.Key == x.Key })
	if mayWitness(member, c) && !isKnown && len(known) < maxSightings {
		s.sightings = append(slices.Clip(s.sightings), x)
	}
}

// Witnessed returns the set with a key's sighting of the chosen fork's last dismissal. The key belongs to the given
// member, or to its node.
func (s Set) Witnessed(key crypto.Signer, member record.NodeID) (Set, error) {
	for _, c := range slices.Backward(s.Chosen().changes) {
		if len(c.dismissed()) == 0 || !c.after.Params.Team {
			continue
		}
		x, err := record.Sign(key, Sighting{c.Leaf})
		_, isKeeper := c.after.Keeper(x.By())
		if isOnlyKeeper := isKeeper && len(c.after.Keepers) == 1; err == nil && !isOnlyKeeper {
			s.addSighting(x, member, c)
		}
		return s, err // A sighting in the chosen fork only confirms the choice.
	}
	return s, nil
}

// find returns the change that a sighting names.
func find(x record.Signed[Sighting], forks ...Fork) (change, bool) {
	for _, f := range forks {
		if i := slices.IndexFunc(f.changes, func(c change) bool { return c.Leaf == x.Value.Change }); i >= 0 {
			return f.changes[i], true
		}
	}
	return change{}, false
}

// unprovedAgainst returns the restorations that lack a change, and against which no testimony proves it yet.
func (s Set) unprovedAgainst(c change) (restorations []change) {
	for _, f := range s.forks {
		for _, r := range f.changes {
			if r.restores() && !r.after.Extends(c.after) && !c.after.Extends(r.after) && !s.isProved(c, r) {
				restorations = append(restorations, r)
			}
		}
	}
	return restorations
}

// addTestimony keeps a testimony if it proves something new.
func (s *Set) addTestimony(t Testimony) {
	c, isKnown := find(t.Sighting, s.forks...)
	if isKnown && slices.ContainsFunc(s.unprovedAgainst(c), func(r change) bool { return t.proves(c, r) }) {
		s.testimonies = append(slices.Clip(s.testimonies), t)
	}
}

// examine looks a sighting's signer up in a keeper's ledger. It accepts the sighting as firsthand if that concerns the
// keeper's own fork, and makes all the testimonies that the ledger can prove.
func (s *Set) examine(x record.Signed[Sighting], log Log, own Fork) {
	c, isKnown := find(x, s.forks...)
	if !isKnown {
		return
	}
	index, member, isMember := log.Admission(x.By())
	if !isMember {
		return
	}
	if own.has(c) {
		s.addSighting(x, member, c)
	}
	for _, r := range s.unprovedAgainst(c) {
		if p, err := log.ProveUnder(r.Before, index); err == nil {
			s.addTestimony(Testimony{Sighting: x, Index: index, Leaf: p.Leaf, Path: p.Path})
		}
	}
}
