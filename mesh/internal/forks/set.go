package forks

import (
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// These bound the work that a stranger's Evidence causes.
const (
	maxForks     = 16
	maxWitnesses = 256
)

// Evidence is the form in which a Set is sent and stored.
type Evidence struct {
	Chains      [][]byte                  `cbor:"1,keyasint,omitempty"`
	Sightings   []record.Signed[Sighting] `cbor:"2,keyasint,omitempty"` // those that the sender knows firsthand
	Testimonies []Testimony               `cbor:"3,keyasint,omitempty"`
}

// A Set holds what one machine knows about a mesh's forks.
type Set struct {
	forks       []Fork // of which none extends another
	valid       []Fork // best first
	sightings   []record.Signed[Sighting]
	testimonies []Testimony
}

// NewSet returns the set of a machine that has only the mesh file.
func NewSet(file record.Signed[record.Mesh]) Set {
	file.Value = file.Value.File()
	only := []Fork{{Mesh: file}}
	return Set{forks: only, valid: only}
}

// Evidence returns everything in the set.
func (s Set) Evidence() Evidence {
	e := Evidence{Sightings: s.sightings, Testimonies: s.testimonies}
	for _, f := range s.forks {
		if f.Chain != nil {
			e.Chains = append(e.Chains, f.Chain)
		}
	}
	return e
}

// IsPlain reports whether the chosen chain is all that the set holds.
func (s Set) IsPlain() bool { return len(s.forks) == 1 && len(s.sightings) == 0 }

// Has reports whether a fork includes a version of the members.
func (s Set) Has(m record.Mesh) bool {
	return slices.ContainsFunc(s.forks, func(f Fork) bool { return f.Mesh.Value.Extends(m) })
}

// HasRestoration reports whether a fork has one. Only then can the mesh have other forks.
func (s Set) HasRestoration() bool {
	return slices.ContainsFunc(s.forks, func(f Fork) bool { return f.Mesh.Value.Founding().MemberChanges() > 0 })
}

// Merge returns the set with another machine's evidence. A keeper passes its ledger, and any other machine nil. The
// error is for a chain that was left out, and the set is valid even then.
func (s Set) Merge(e Evidence, log Log) (Set, error) {
	own := s.Chosen()
	var failure error
	for _, chain := range e.Chains[:min(len(e.Chains), maxForks)] {
		if err := s.addChain(chain); err != nil {
			failure = err
		}
	}
	for _, t := range e.Testimonies[:min(len(e.Testimonies), maxWitnesses)] {
		s.addTestimony(t)
	}
	if log != nil {
		for _, x := range slices.Concat(s.sightings, e.Sightings[:min(len(e.Sightings), maxWitnesses)]) {
			s.examine(x, log, own)
		}
	}
	s.valid = s.rank(s.forks, 0)
	return s, failure
}

// Load is like Merge for evidence that this machine has stored, whose sightings are firsthand.
func (s Set) Load(e Evidence) (Set, error) {
	s.sightings = slices.Clip(s.sightings)
	for _, x := range e.Sightings {
		if !slices.ContainsFunc(s.sightings, func(y record.Signed[Sighting]) bool { return y.Ref() == x.Ref() }) {
			s.sightings = append(s.sightings, x)
		}
	}
	return s.Merge(e, nil)
}

func (s *Set) addChain(chain []byte) error {
	if slices.ContainsFunc(s.forks, func(known Fork) bool { return slices.Equal(known.Chain, chain) }) {
		return nil
	}
	f, err := Open(chain, s.forks[0].Mesh)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(s.forks, func(known Fork) bool { return known.extends(f) }):
		return nil
	case slices.ContainsFunc(s.forks, f.contradicts):
		return fmt.Errorf("%w: it contradicts the known membership changes", tree.ErrChain)
	}
	others := slices.DeleteFunc(slices.Clone(s.forks), f.extends)
	if len(others) >= maxForks { // A dismissed operator can make any number of void ones.
		others = s.rank(others, 0)
	}
	if len(others) >= maxForks {
		return fmt.Errorf("%w: the mesh already has %d forks", tree.ErrChain, maxForks)
	}
	s.forks = append(slices.Clip(others), f)
	return nil
}

// FormerKeepers returns every node that has been a keeper in a fork, except the present ones of the chosen fork.
func (s Set) FormerKeepers() (all []record.Member) {
	for _, f := range s.forks {
		for _, k := range f.Mesh.Value.AllKeepers() {
			if _, isPresent := s.Chosen().Mesh.Value.Keeper(k.Key.ID()); !isPresent && !slices.Contains(all, k) {
				all = append(all, k)
			}
		}
	}
	return all
}

// SignerOf verifies a tree head, and returns a fork whose keepers have signed it. That fork ends with the keepers of
// the head's log, so it may be the beginning of one in the set.
func (s Set) SignerOf(note string) (Fork, tree.Head, bool) {
	for _, f := range s.forks {
		for {
			if head, err := tree.Open(note, f.Mesh); err == nil {
				return f, head, true
			}
			n := f.Mesh.Value.Founding().MemberChanges()
			if n == 0 {
				break
			}
			f.Mesh.Value, f.Chain, f.changes = f.changes[n-1].before, nil, f.changes[:n-1]
		}
	}
	return Fork{}, tree.Head{}, false
}
