package ledgerview

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Matches yields the rows that match a query which a person has written. Attestations name no job or lease, so Pages
// would find none for a job or a lease. Matches instead yields the attestations under which the providers won it.
func Matches(ctx context.Context, src Source, q wire.QueryRequest) iter.Seq2[wire.Row, error] {
	if !AsksForAttestationsOfLeases(q) {
		return Pages(ctx, src, q)
	}
	return func(yield func(wire.Row, error) bool) {
		hashes, err := attestationsOfLeases(ctx, src, q)
		if err != nil {
			yield(wire.Row{}, err)
			return
		}
		one, count := q, uint32(0)
		one.Job, one.Lease = record.Ref{}, record.Ref{}
		for _, one.Hash = range hashes {
			for row, err := range Pages(ctx, src, one) { // The keeper applies the other filters.
				count++
				if !yield(row, err) || err != nil || count == q.Limit {
					return
				}
			}
		}
	}
}

// AsksForAttestationsOfLeases reports whether a query is one that Matches must answer, because an attestation names
// neither a job nor a lease.
func AsksForAttestationsOfLeases(q wire.QueryRequest) bool {
	return q.Kind == record.TypeAttest && (q.Job != record.Ref{} || q.Lease != record.Ref{})
}

// attestationsOfLeases returns the hash of the provider's last attestation before each lease, once and in q's order.
func attestationsOfLeases(ctx context.Context, src Source, q wire.QueryRequest) (hashes []record.Ref, _ error) {
	byIndex := map[uint64]record.Ref{}
	// The leases are read newest first, so one lookup serves all that follow the same attestation.
	attestedAt := map[record.NodeID]uint64{}
	leases := wire.QueryRequest{Kind: record.TypeLease, Job: q.Job, Lease: q.Lease, Reverse: true}
	for lease, err := range views(Pages(ctx, src, leases)) {
		if err != nil {
			return nil, err
		}
		if lease.Node == nil {
			return nil, wire.Refuse(wire.Unverified, "the keeper sent a "+lease.Kind+" entry instead of a lease")
		}
		node := *lease.Node
		if at, ok := attestedAt[node]; ok && at < lease.Index {
			continue
		}
		attestedAt[node] = 0
		last := wire.QueryRequest{Kind: record.TypeAttest, Node: node, Size: lease.Index, Reverse: true, Limit: 1}
		for v, err := range views(Pages(ctx, src, last)) {
			if err != nil {
				return nil, err
			}
			attestedAt[node] = v.Index
			if q.Hash == (record.Ref{}) || q.Hash == v.Hash {
				byIndex[v.Index] = v.Hash
			}
		}
	}
	for _, index := range slices.Sorted(maps.Keys(byIndex)) {
		hashes = append(hashes, byIndex[index])
	}
	if q.Reverse {
		slices.Reverse(hashes)
	}
	return hashes, nil
}

func views(rows iter.Seq2[wire.Row, error]) iter.Seq2[EntryView, error] {
	return func(yield func(EntryView, error) bool) {
		for row, err := range rows {
			var v EntryView
			if err == nil {
				v, err = ViewRow(row)
			}
			if !yield(v, err) {
				return
			}
		}
	}
}

// WhyEmpty explains a query without matches. It names filters that match nothing together, none of which can be left
// out. The callback spells a filter as the user gave it. The result is empty if the ledger cannot be read.
func WhyEmpty(ctx context.Context, src Source, q wire.QueryRequest, spell func(filter string) string) string {
	q.Limit = 1
	var causes []string
	for _, filter := range []struct {
		name   string
		remove func()
	}{
		{"account", zero(&q.Account)}, {"author", zero(&q.Author)}, {"node", zero(&q.Node)}, {"job", zero(&q.Job)},
		{"lease", zero(&q.Lease)}, {"hash", zero(&q.Hash)}, {"type", zero(&q.Kind)}, {"since", zero(&q.Since)},
		{"until", zero(&q.Until)}, {"from", zero(&q.From)}, {"at", zero(&q.Size)},
	} {
		with := q
		filter.remove()
		if q == with {
			continue
		}
		for _, err := range Matches(ctx, src, q) {
			if err != nil {
				return ""
			}
			causes = append(causes, spell(filter.name))
			q = with
		}
	}
	switch len(causes) {
	case 0:
		return "the ledger has no entries yet"
	case 1:
		return "no entry matches " + causes[0]
	}
	return "no entry matches " + strings.Join(causes, " and ") + " together, although each has matches"
}

func zero[T any](field *T) func() {
	return func() { *field = *new(T) }
}
