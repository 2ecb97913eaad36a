package catalogue

import (
	"cmp"
	"fmt"
	"slices"
)

// MaxShared limits the models that share one replica.
const MaxShared = 16

// ShareBases joins the entries that differ only in their adapter, so that a replica loads their base model once. A
// joined entry has the name of its oldest member, and is never stored. The other entries are returned as they are.
func ShareBases(entries []Entry) (all []*Entry) {
	entries = slices.Clone(entries)
	slices.SortStableFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Added, b.Added) })
	var groups [][]*Entry
	for i := range entries {
		e := &entries[i]
		if g := slices.IndexFunc(groups, e.canJoin); g >= 0 {
			groups[g] = append(groups[g], e)
		} else {
			groups = append(groups, []*Entry{e})
		}
	}
	for _, members := range groups {
		all = append(all, join(members))
	}
	return all
}

func (e *Entry) canJoin(members []*Entry) bool {
	first := members[0]
	return len(members) < MaxShared && len(e.Files) > 0 && e.Public == first.Public && e.sameSettings(first) &&
		slices.EqualFunc(e.Files, first.Files, func(a, b File) bool { return a.Hash == b.Hash }) &&
		(e.Adapter != nil || !slices.ContainsFunc(members, func(m *Entry) bool { return m.Adapter == nil })) &&
		e.hasIntactAdapter() && first.hasIntactAdapter() // A changed file must not keep the other models from loading.
}

func (e *Entry) hasIntactAdapter() bool { return e.Adapter == nil || e.Adapter.looksUnchanged() }

func join(members []*Entry) *Entry {
	if len(members) == 1 {
		return members[0]
	}
	e := *members[0]
	e.members, e.Adapter, e.Added = members, nil, members[len(members)-1].Added
	for _, m := range members {
		e.Memory = min(e.Memory, m.Memory)
		if !slices.ContainsFunc(m.Files, func(f File) bool { return !f.looksUnchanged() }) {
			e.Files = m.Files
		}
	}
	e.Memory += e.sharedAdapterMemory()
	return &e
}

// Members returns the models that a replica of the entry serves.
func (e *Entry) Members() []*Entry {
	if e.members == nil {
		return []*Entry{e}
	}
	return e.members
}

// Member returns the named one of Members, or nil, and the protocol.Options.Adapter that selects it.
func (e *Entry) Member(name string) (m *Entry, adapter int) {
	all := e.Members()
	i := slices.IndexFunc(all, func(m *Entry) bool { return m.Name == name })
	if i < 0 {
		return nil, 0
	}
	return all[i], 1 + slices.Index(e.SharedAdapters(), all[i].Adapter)
}

// SharedAdapters returns the adapters of a joined entry, among which requests choose.
func (e *Entry) SharedAdapters() (all []*File) {
	for _, m := range e.members {
		if m.Adapter != nil {
			all = append(all, m.Adapter)
		}
	}
	return all
}

// sharedAdapterMemory returns an upper bound on their device memory. A file has the float32 weights that a device
// holds.
func (e *Entry) sharedAdapterMemory() (n uint64) {
	const activations = 2 << 20
	for _, f := range e.SharedAdapters() {
		n += uint64(f.Size) + activations
	}
	return n
}

// eachAdapter yields the name of the job input and the file of each adapter that a replica loads.
func (e *Entry) eachAdapter(yield func(input string, f *File) bool) {
	if e.Adapter != nil && !yield("adapter", e.Adapter) {
		return
	}
	for i, f := range e.SharedAdapters() {
		if !yield(fmt.Sprint("adapter.", i+1), f) {
			return
		}
	}
}
