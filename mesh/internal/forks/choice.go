package forks

import (
	"bytes"
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// A branch holds the valid forks that continue with one restoration.
type branch struct {
	restoration change
	forks       []Fork
}

// rank returns the forks that are not void, best first. The given forks share their first depth changes.
func (s Set) rank(forks []Fork, depth int) []Fork {
	if len(forks) < 2 {
		return forks
	}
	var replaced []Fork
	var branches []branch
	for _, group := range groupByChange(forks, depth) {
		valid := s.rank(group, depth+1)
		if c := group[0].changes[depth]; c.restores() {
			branches = append(branches, branch{c, valid})
		} else {
			replaced = valid
		}
	}
	slices.SortFunc(branches, func(a, b branch) int {
		x, y := a.restoration, b.restoration
		return cmp.Or(cmp.Compare(x.seniority(), y.seniority()), bytes.Compare(x.Leaf[:], y.Leaf[:]))
	})
	// The replaced keepers' dismissals come first, so that a void restoration voids no other.
	branches = slices.DeleteFunc(branches, func(b branch) bool { return s.voids(replaced, b.restoration) })
	var valid []Fork
	for _, b := range s.undismissed(branches) {
		valid = append(valid, b.forks...)
	}
	return append(valid, replaced...)
}

// groupByChange groups forks by their change at a position. Each has one, because no fork of a Set extends another.
func groupByChange(forks []Fork, position int) (groups [][]Fork) {
	for _, f := range forks {
		i := slices.IndexFunc(groups, func(group []Fork) bool { return f.has(group[0].changes[position]) })
		if i < 0 {
			groups = append(groups, []Fork{f})
		} else {
			groups[i] = append(groups[i], f)
		}
	}
	return groups
}

// undismissed returns the branches whose authors no other branch has dismissed. If the authors have all dismissed each
// other, the first branch stands.
func (s Set) undismissed(branches []branch) []branch {
	left := slices.DeleteFunc(slices.Clone(branches), func(b branch) bool {
		return slices.ContainsFunc(branches, func(rival branch) bool { return s.voids(rival.forks, b.restoration) })
	})
	if len(left) == 0 && len(branches) > 0 {
		return branches[:1]
	}
	return left
}

// voids reports whether one of some forks has dismissed the author of a restoration.
func (s Set) voids(forks []Fork, restoration change) bool {
	return slices.ContainsFunc(forks, func(f Fork) bool {
		return slices.Contains(s.dismissedIn(f, restoration), restoration.after.Mint)
	})
}

// dismissedIn returns the operators that a member has seen a fork dismiss since a restoration has parted from it.
func (s Set) dismissedIn(f Fork, restoration change) (keys []record.PublicKey) {
	if f.has(restoration) || !f.Mesh.Value.Extends(restoration.before) {
		return nil
	}
	var isSeen bool // A sighting of one change covers the earlier ones.
	for _, c := range slices.Backward(f.changes[restoration.number()-1:]) {
		isSeen = isSeen || s.isSeen(c, restoration)
		if isSeen {
			keys = append(keys, c.dismissed()...)
		}
	}
	return keys
}

// Chosen returns the fork that is the mesh.
func (s Set) Chosen() Fork { return s.valid[0] }

// Undismissed returns the operators that a losing fork has dismissed, and the chosen one has not since they parted.
func (s Set) Undismissed() (keys []record.PublicKey) {
	chosen := s.Chosen()
	for _, loser := range s.valid[1:] {
		own := chosen.changes[chosen.shared(loser):]
		for _, key := range s.dismissedIn(loser, own[0]) {
			isDone := slices.ContainsFunc(own, func(c change) bool { return slices.Contains(c.dismissed(), key) })
			if !isDone && slices.Contains(chosen.Mesh.Value.Operators()[1:], key) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// ValidSize returns how many entries of a fork's log precede its first void restoration, or all if it has none.
func (s Set) ValidSize(f Fork, all uint64) uint64 {
	for _, c := range f.changes {
		if c.restores() && !slices.ContainsFunc(s.valid, func(valid Fork) bool { return valid.has(c) }) {
			return min(all, c.Before.Size)
		}
	}
	return all
}
