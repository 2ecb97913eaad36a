package ledger

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A Query selects entries. The zero value selects all of them, and an entry must match every field that is set.
type Query struct {
	// Account selects the entries that changed this party's balances, and reports the changes in Row.Moves. A
	// registered account and all its keys, past and present, are one party. No balance changes in a team, so there it
	// selects all entries that involve the party.
	Account record.NodeID
	Author  record.NodeID // the entry's signer, or its account
	Node    record.NodeID // the provider of the entry's lease, or its account
	Job     record.Ref
	Lease   record.Ref
	Hash    record.Ref // hash of the signed entry
	Kind    record.EntryType
	Since   record.Millis // ledger time, inclusive
	Until   record.Millis // ledger time, exclusive; zero means no end
	From    uint64        // index to start at, inclusive; with Reverse, zero means the newest
	Size    uint64        // query only the first Size entries; zero means the whole log
	Limit   int           // maximum number of rows; zero means no limit
	Reverse bool          // newest first
	// If Whole is true, Row.Moves also includes changes to the mesh's own accounts and to the escrows of the queried
	// party's jobs. Other parties' accounts are still omitted.
	Whole bool
}

// A Row is one result of a query.
type Row struct {
	Index uint64
	Time  record.Millis
	Entry record.Raw // a record.Signed[record.Entry], verified when it was appended
	Leaf  []byte     // the encoded record.Leaf that the tree hashes
	Moves []account.Changed
	Role  account.Role // roles of Query.Account in the entry
	Job   record.Ref   // the job that the entry concerns, if Query.Whole is set
}

// Query yields the entries that match q in order, as of the tree head at the start of the iteration. It stops at the
// first error or when ctx is cancelled.
func (l *Ledger) Query(ctx context.Context, q Query) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		release, err := l.acquire()
		if err != nil {
			yield(Row{}, err)
			return
		}
		defer release()
		// The head is read first, so that the snapshot has all its entries even if a commit ends in between.
		size := l.UnsignedHead().Size
		snap := l.db.NewSnapshot()
		defer snap.Close()
		if q.Size > 0 {
			size = min(size, q.Size)
		}
		s := search{q: q, r: snap, size: size, view: l.viewOf(snap), isTeam: l.mesh.Value.Params.Team}
		var errAccount, errAuthor, errNode error
		s.aliases, errAccount = l.aliases(snap, q.Account)
		s.authors, errAuthor = l.signers(snap, q.Author)
		s.sellers, errNode = l.signers(snap, q.Node)
		if err := cmp.Or(errAccount, errAuthor, errNode); err != nil {
			yield(Row{}, l.guard.checkRead(err))
			return
		}
		stopped := false // Once the caller stops iterating, yield must not be called again.
		err = s.run(ctx, func(row Row, err error) bool {
			stopped = !yield(row, err)
			return !stopped
		})
		if err = cmp.Or(err, s.close()); err != nil && !stopped {
			yield(Row{}, l.guard.checkRead(err))
		}
	}
}

// Entry returns the entry at an index.
func (l *Ledger) Entry(index uint64) (Row, error) {
	for row, err := range l.Query(context.Background(), Query{From: index, Limit: 1}) {
		return row, err
	}
	return Row{}, fmt.Errorf("%w: index %d", ErrNotFound, index)
}

// Follow yields the entries of q in order, waiting for new ones until ctx ends or the
// ledger is closed. It ignores q's Reverse, Size and Limit.
func (l *Ledger) Follow(ctx context.Context, q Query) iter.Seq2[Row, error] {
	q.Reverse, q.Limit = false, 0
	return func(yield func(Row, error) bool) {
		for {
			l.mu.RLock()
			grown, closed := l.grown, l.closed
			q.Size = l.head.Size
			l.mu.RUnlock()
			if closed || ctx.Err() != nil {
				return
			}
			if q.From < q.Size {
				for row, err := range l.Query(ctx, q) {
					if ctx.Err() != nil || !yield(row, err) || err != nil {
						return
					}
				}
				q.From = q.Size
			}
			select {
			case <-grown:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Prove returns an inclusion proof for the entry at index under the signed tree head.
func (l *Ledger) Prove(index uint64) (p tree.Proof, err error) {
	head := l.Signed()
	if head.Note == "" {
		return p, ErrReadOnly
	}
	return l.ProveUnder(head, index)
}

// Receipt returns the proof of an entry as a COSE Receipt, which the keeper signs.
func (l *Ledger) Receipt(index uint64) ([]byte, error) {
	if l.key == nil {
		return nil, ErrReadOnly
	}
	p, err := l.Prove(index)
	if err != nil {
		return nil, err
	}
	return tree.SignReceipt(l.key, l.Mesh(), p)
}

// ProveUnder returns an inclusion proof relative to the given tree head. The head may be an earlier one of this log,
// such as the latest that a quorum has signed.
func (l *Ledger) ProveUnder(head tree.Head, index uint64) (p tree.Proof, err error) {
	release, err := l.acquire()
	if err != nil {
		return p, err
	}
	defer release()
	switch {
	case head.Size > l.UnsignedHead().Size:
		return p, fmt.Errorf("%w: requested a tree head of size %d, but the log has %d entries",
			ErrNotFound, head.Size, l.UnsignedHead().Size)
	case index >= head.Size:
		return p, fmt.Errorf("%w: index %d is out of range for a log of %d entries", ErrNotFound, index, head.Size)
	}
	v := l.view()
	leaf, err := v.rawLeaf(index)
	if err != nil {
		return p, l.guard.checkRead(err)
	}
	path, err := tlog.ProveRecord(int64(head.Size), int64(index), v)
	if err != nil {
		return p, l.guard.checkRead(err)
	}
	p = tree.Proof{Index: index, Leaf: leaf, Head: head, Path: make([]record.Ref, len(path))}
	for i, h := range path {
		p.Path[i] = record.Ref(h)
	}
	return p, nil
}

// A search executes one query. It scans the most selective index and checks each row against the other filters.
type search struct {
	view
	q       Query
	r       pebble.Reader
	size    uint64
	isTeam  bool
	aliases []record.NodeID // of q.Account
	authors []record.NodeID // of q.Author
	sellers []record.NodeID // of q.Node

	cache   bucketCache
	history *pebble.Iterator // iterator over balance lists, created on first use
}

// A filter holds index prefixes. It passes the entries that appear under any of them.
type filter [][]byte

// filters returns the filters that a matching entry must pass, most selective first.
func (s *search) filters() (out []filter) {
	q := s.q
	add := func(on bool, prefix string, id []byte) {
		if on {
			out = append(out, filter{key(prefix, id)})
		}
	}
	add(q.Lease != record.Ref{}, keyLease, q.Lease[:])
	add(q.Job != record.Ref{}, keyJob, q.Job[:])
	for _, ids := range [...][]record.NodeID{s.sellers, s.authors, s.aliases} {
		var party filter
		for _, id := range ids {
			party = append(party, key(keyNode, id[:]))
		}
		if party != nil {
			out = append(out, party)
		}
	}
	add(q.Kind != 0, keyKind, []byte{byte(q.Kind >> 8), byte(q.Kind)})
	return out
}

func (s *search) passes(f filter, index uint64) (bool, error) {
	for _, prefix := range f {
		if item, err := s.item(prefix, index); err != nil || item != nil {
			return item != nil, err
		}
	}
	return false, nil
}

func (s *search) run(ctx context.Context, yield func(Row, error) bool) error {
	ranges, err := s.ranges()
	if s.q.Reverse {
		slices.Reverse(ranges)
	}
	left := cmp.Or(s.q.Limit, math.MaxInt)
	for i := 0; i < len(ranges) && left > 0 && err == nil; i++ {
		err = s.scan(ctx, ranges[i], func(row Row) bool {
			left--
			if !yield(row, nil) {
				left = 0
			}
			return left > 0
		})
	}
	return err
}

// scan passes the matching rows of a range to more until it returns false.
func (s *search) scan(ctx context.Context, r indexRange, more func(Row) bool) (err error) {
	if r.lo >= r.hi {
		return nil
	}
	all := s.filters()
	next := r.counter(s.q.Reverse)
	if len(all) > 0 {
		var sources []indexSource
		for _, prefix := range all[0] {
			w, opening := newIndexIter(s.r, prefix, r.lo, r.hi, s.q.Reverse)
			if opening != nil {
				return opening
			}
			defer func() { err = cmp.Or(err, w.close()) }()
			sources = append(sources, w.next)
		}
		next = union(sources, s.q.Reverse)
		all = all[1:]
	}
	for ctx.Err() == nil {
		index, ok, err := next()
		if err != nil || !ok {
			return err
		}
		if row, matches, err := s.row(index, all); err != nil || matches && !more(row) {
			return err
		}
	}
	return context.Cause(ctx)
}

// counter returns a source of every index of the range.
func (r indexRange) counter(reverse bool) indexSource {
	return func() (uint64, bool, error) {
		switch {
		case r.lo >= r.hi:
			return 0, false, nil
		case reverse:
			r.hi--
			return r.hi, true, nil
		}
		r.lo++
		return r.lo - 1, true, nil
	}
}

// ranges converts the query's time range, hash and From to index ranges. The method row checks the exact time.
func (s *search) ranges() ([]indexRange, error) {
	r := indexRange{hi: s.size}
	if s.q.Reverse && s.q.From > 0 {
		r.hi = min(r.hi, s.q.From+1)
	} else {
		r.lo = s.q.From
	}
	if s.q.Hash != (record.Ref{}) {
		at, there, err := s.find(s.q.Hash)
		if err != nil || !there {
			return nil, err
		}
		r = indexRange{max(r.lo, at), min(r.hi, at+1)}
	}
	return timeRanges(s.r, r, s.q.Since, s.q.Until)
}

// row reads the entry at index and reports whether it matches the remaining filters.
func (s *search) row(index uint64, others []filter) (row Row, matches bool, err error) {
	for _, f := range others {
		if ok, err := s.passes(f, index); err != nil || !ok {
			return row, false, err
		}
	}
	if ok, err := s.hasRole(s.sellers, account.Seller, index); err != nil || !ok {
		return row, false, err
	}
	if ok, err := s.hasRole(s.authors, account.Author, index); err != nil || !ok {
		return row, false, err
	}
	row.Index = index
	leaf, raw, err := s.leaf(index)
	row.Time, row.Entry, row.Leaf = leaf.Time, leaf.Entry, raw
	if err != nil || row.Time < s.q.Since || s.q.Until > 0 && row.Time >= s.q.Until {
		return row, false, err
	}
	if s.q.Account == (record.NodeID{}) {
		return row, true, nil
	}
	for _, id := range s.aliases {
		moves, errMoves := s.moves(id, index)
		role, errRole := s.role(id, index)
		if err := cmp.Or(errMoves, errRole); err != nil {
			return row, false, err
		}
		row.Moves = append(row.Moves, moves...)
		row.Role |= role
	}
	if s.q.Whole {
		err = s.addRelatedMoves(&row)
	}
	return row, len(row.Moves) > 0 || s.isTeam, err
}

// addRelatedMoves implements Query.Whole. If the entry concerns one of the queried party's jobs, the changes to that
// job's escrow are added to the row. If the row then has any balance changes, the changes to the mesh's own accounts
// are added too.
func (s *search) addRelatedMoves(row *Row) error {
	e, err := record.Open[record.Entry](row.Entry)
	if err != nil {
		return entryError(row.Index, err)
	}
	if row.Job, err = s.jobOf(e.Value); err != nil {
		return err
	}
	owners := []record.NodeID{record.NodeID(row.Job), {}}
	if row.Job == (record.Ref{}) || row.Role&account.Payer == 0 {
		owners = owners[1:]
	}
	for _, owner := range owners {
		if owner == (record.NodeID{}) && len(row.Moves) == 0 {
			return nil
		}
		more, err := s.moves(owner, row.Index)
		if err != nil {
			return err
		}
		row.Moves = append(row.Moves, more...)
	}
	return nil
}

// jobOf returns the job that an entry concerns, or zero if there is none.
func (s *search) jobOf(e record.Entry) (record.Ref, error) {
	switch {
	case e.Stream != record.Ref{}:
		return e.Stream, nil // If an entry's Stream field is set, it is always the job's Ref.
	case e.Job != nil:
		return e.Job.Ref(), nil
	case e.Lease != nil:
		return e.Lease.Value.Job, nil
	case e.Settle != nil:
		return e.Settle.Receipt.Value.Job, nil
	case e.Close != nil:
		return e.Close.Job, nil
	case e.Cancel != nil:
		return e.Cancel.Value.Job, nil
	case e.TopUp != nil:
		return e.TopUp.Job, nil
	case e.Check != nil:
		return e.Check.Job, nil
	case e.Voucher != nil:
		l, err := s.Lease(e.Voucher.Value.Lease)
		return l.Job, err
	case e.Cut != nil:
		l, err := s.Lease(e.Cut.Lease)
		return l.Job, err
	}
	return record.Ref{}, nil
}

// hasRole reports whether one of the IDs has the wanted role in the entry at index. An empty list matches every entry.
func (s *search) hasRole(ids []record.NodeID, want account.Role, index uint64) (bool, error) {
	for _, id := range ids {
		if role, err := s.role(id, index); err != nil || role&want != 0 {
			return err == nil, err
		}
	}
	return len(ids) == 0, nil
}

// An Account is an account's balance at one moment.
type Account struct {
	ID      account.ID
	Balance account.Balance
}

// Accounts returns an owner's accounts and their balances at the point when the log had the given size. It omits
// accounts with no activity up to that point. A zero owner selects the mesh's own accounts, and a zero size means the
// whole log. Before an account was registered, its balances are those of the key that registered it.
func (l *Ledger) Accounts(owner record.NodeID, size uint64) (out []Account, err error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	if head := l.UnsignedHead().Size; size == 0 || size > head {
		size = head
	}
	out, err = l.accountsOf(owner, size)
	if err != nil || len(out) > 0 {
		return out, err
	}
	aliases, err := l.aliases(l.db, owner)
	for _, id := range aliases {
		if out, err := l.accountsOf(id, size); err != nil || len(out) > 0 {
			return out, err
		}
	}
	return nil, l.guard.checkRead(err)
}

// accountsOf returns an owner's accounts with the balances that they had when the log had the given size. It omits the
// accounts whose Balance was the zero value.
func (l *Ledger) accountsOf(owner record.NodeID, size uint64) (out []Account, _ error) {
	for k := account.Tenant; k <= account.Mint; k++ {
		id := account.ID{Kind: k, Owner: owner}
		now, err := balanceIn(l.db, id, size)
		if err != nil {
			return nil, l.guard.checkRead(err)
		}
		if now != (account.Balance{}) {
			out = append(out, Account{id, now})
		}
	}
	return out, nil
}
