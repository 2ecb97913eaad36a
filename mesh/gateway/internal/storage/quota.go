package storage

import (
	"cmp"
	"context"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A quotaItem is the charge for one blob. A blob counts once for each account.
type quotaItem struct {
	size  int64
	until record.Millis
}

func (t *accessTable) chargeLocked(g grant, item quotaItem) {
	t.charges.Update(g, func(was quotaItem, _ bool) (quotaItem, bool) {
		if item.size > was.size {
			t.stored[g.who] += item.size - was.size
		}
		return quotaItem{max(was.size, item.size), max(was.until, item.until)}, true
	})
}

func (t *accessTable) refundLocked(g grant) {
	item, _ := t.charges.Delete(g)
	if t.stored[g.who] -= item.size; t.stored[g.who] == 0 {
		delete(t.stored, g.who)
	}
}

// accountLocked returns the account whose quota a key uses.
func (t *accessTable) accountLocked(key record.NodeID) record.NodeID {
	who := cmp.Or(t.accounts[key], key)
	if who != key && t.stored[key] > 0 { // The key stored blobs before its account was known.
		for g, item := range t.charges.All() {
			if g.who == key {
				t.refundLocked(g)
				t.chargeLocked(grant{who, g.blob}, item)
			}
		}
		delete(t.stored, key)
	}
	return who
}

func (t *accessTable) accountOf(key record.NodeID) record.NodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.accountLocked(key)
}

// bytesWith returns how many bytes an account would store if it added the blobs.
func (t *accessTable) bytesWith(who record.NodeID, list ...record.Blob) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	who = t.accountLocked(who)
	n, seen := t.stored[who], map[record.Ref]bool{}
	for _, b := range list {
		if _, known := t.charges.Get(grant{who, b.Ref}); !known && !seen[b.Ref] {
			seen[b.Ref] = true
			n += int64(min(b.Size, 1<<40)) // the cap prevents overflow; no stored blob is this large
		}
	}
	return n
}

// checkQuota returns an error if the blobs would take an account over its quota. Clients recognise the refusals in this
// file by the words "this account would store"; see package gpu/model/onnx/message.
func (t *accessTable) checkQuota(who record.NodeID, list []record.Blob, limit int64) error {
	if n := t.bytesWith(who, list...); n > limit {
		return &wire.Error{Code: wire.Funds,
			Text: fmt.Sprintf("submit: this account would store %d bytes on the gateway, but the quota is %d",
				n, limit),
			Next: "use smaller inputs, free space with meshctl job erase or meshctl data rm, " +
				"or wait until the --retention of earlier jobs is over"}
	}
	return nil
}

// count charges blobs to an account's quota until the given time.
func (t *accessTable) count(who record.NodeID, until record.Millis, list ...record.Blob) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range list {
		if b.Size > 0 {
			t.chargeLocked(grant{t.accountLocked(who), b.Ref}, quotaItem{int64(b.Size), until})
		}
	}
}

func (t *accessTable) uncount(who record.NodeID, list ...record.Blob) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range list {
		t.refundLocked(grant{t.accountLocked(who), b.Ref})
	}
}

func (t *accessTable) isCounted(who record.NodeID, ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, counted := t.charges.Get(grant{t.accountLocked(who), ref})
	return counted
}

// knownFunds caches the credits that back a key's storage quota. A cached amount stays valid, because the ledger does
// not let an account transfer the credits that back its quota.
type knownFunds struct {
	amount record.Amount
	until  record.Millis
}

func (t *accessTable) isSeller(id record.NodeID, now record.Millis) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sellers[id] >= now
}

func (t *accessTable) fundsOf(key record.NodeID) record.Amount {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.funds[key].amount
}

// cacheFunds remembers the credits that back a key's quota, and the account that the key belongs to.
func (t *accessTable) cacheFunds(key, account record.NodeID, funds knownFunds) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.funds[key] = funds
	if account != key {
		t.accounts[key] = account
	}
}

// countWithin charges a blob to an account's quota, unless that would exceed the limit.
func (t *accessTable) countWithin(limit int64, who record.NodeID, ref record.Ref, item quotaItem) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := grant{t.accountLocked(who), ref}
	// An earlier offer of the blob may have stated a smaller size.
	was, known := t.charges.Get(g)
	if more := item.size - was.size; (!known || more > 0) && more > limit-t.stored[g.who] {
		return false
	}
	t.chargeLocked(g, item)
	return true
}

// readFunds caches a key's account and the credits that back its quota: those that it can spend, its bond, and the
// budgets of its open jobs.
func (s *Service) readFunds(key record.NodeID) error {
	b, err := s.env.Balance(context.Background(), key)
	if err != nil {
		return err
	}
	funds := b.Free + b.Staked
	if funds < s.env.Params().Rent.MinBalance {
		funds += s.jobs.Budgets(key)
	}
	if funds > 0 {
		s.access.cacheFunds(key, b.Account, knownFunds{funds, s.env.Now() + env.BalanceCacheTTL})
	}
	return nil
}

// fundedQuota returns the part of the gateway's quota that a key's credits back. It reads the ledger only if the cached
// credits are too few to add the blobs.
func (s *Service) fundedQuota(quota int64, key record.NodeID, adding ...record.Blob) (limit int64, err error) {
	p := s.env.Params().Rent
	limit = p.Storage(quota, s.access.fundsOf(key))
	if limit < quota && limit < s.access.bytesWith(key, adding...) {
		err = s.readFunds(key)
	}
	return p.Storage(quota, s.access.fundsOf(key)), err
}

// checkFundedQuota returns an error if a job's blobs would take its tenant over the quota, or over the part of it that
// the tenant's credits back.
func (s *Service) checkFundedQuota(tenant record.NodeID, blobs []record.Blob) (err error) {
	defer func() { err = s.nameUnfetched(tenant, err) }()
	quota := s.quota()
	limit, err := s.fundedQuota(quota, tenant, blobs...)
	if err != nil {
		return wire.Refuse(wire.Unavailable, "submit: cannot read the account's balance: "+err.Error())
	}
	if n := s.access.bytesWith(tenant, blobs...); n > limit && n <= quota {
		stored, backed := humanize.Sizes(uint64(n), uint64(limit))
		return &wire.Error{Code: wire.Funds,
			Text: fmt.Sprintf("submit: this account would store %s on the gateway, but its credits back only %s",
				stored, backed),
			Next: fmt.Sprintf("add credits; %s cr back the whole quota, and meshctl job erase frees space",
				humanize.Credits(s.env.Params().Rent.MinBalance))}
	}
	return s.access.checkQuota(tenant, blobs, quota)
}

// CheckOutputs returns an error if a job asks for large outputs that its tenant's quota could not hold beside the job's
// blobs. It reserves nothing. The default limit is exempt, because most tasks write a small part of it.
func (s *Service) CheckOutputs(tenant record.NodeID, terms record.Job, blobs []record.Blob) error {
	if !terms.HasLargeOutputs() {
		return nil
	}
	quota := s.quota()
	limit, err := s.fundedQuota(quota, tenant, record.Blob{Size: uint64(quota)})
	if err != nil {
		return wire.Refuse(wire.Unavailable, "submit: cannot read the account's balance: "+err.Error())
	}
	room := uint64(max(limit-s.access.bytesWith(tenant, blobs...), 0))
	roomPerTask := room / uint64(max(terms.Shards, 1))
	if terms.Limits.Output <= roomPerTask {
		return nil
	}
	asked, left := humanize.Sizes(terms.Limits.Output, roomPerTask)
	next := "a lower --max-output, free space with meshctl job erase or meshctl data rm, or "
	if limit < quota {
		next += "add credits"
	} else {
		next += "ask the gateway's operator to raise node run --quota"
	}
	return s.nameUnfetched(tenant, &wire.Error{Code: wire.Funds, Next: next, Text: fmt.Sprintf(
		"submit: this account would store up to %s of outputs for each task, but its quota has room for %s", asked, left)})
}

// outputOverhead is the extra upload allowance per lease for the log and the manifest, on top of the job's output
// limit.
const outputOverhead = 64 << 20 // bytes

// copiesPerLease counts the copies of a task's state that its provider may have to store at once: a snapshot, its
// successor and the outputs.
const copiesPerLease = 3

// MayStore reports whether a blob fits in the peer's quota, and charges it to the quota if so. A provider gets an
// additional allowance for the outputs and snapshots of its running leases.
func (s *Service) MayStore(peer record.NodeID, ref record.Ref, size int64) bool {
	quota := s.quota()
	limit := quota
	for _, n := range s.jobs.OutputLimits(peer) {
		limit += copiesPerLease*int64(min(n, 1<<40)) + outputOverhead
	}
	if limit == quota && !s.access.isSeller(peer, s.env.Now()) {
		// If the keepers do not answer, the limit is that of the last known balance.
		limit, _ = s.fundedQuota(quota, peer, record.Blob{Ref: ref, Size: uint64(size)})
	}
	return s.access.countWithin(limit, peer, ref, quotaItem{size, s.env.Now() + uploadTTL})
}
