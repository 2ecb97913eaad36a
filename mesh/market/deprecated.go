package market

import "idlemesh/ledger/record"

// Deprecated: Use [Book.SetParams].
func (b *Book) Rule(p record.Params) { b.SetParams(p) }

// Deprecated: Use [Book.SetRTT].
func (b *Book) Measured(id record.NodeID, rtt record.Millis) { b.SetRTT(id, rtt) }

// Deprecated: Use [Book.Estimate].
func (b *Book) Outlook(now record.Millis, terms record.Job, lease record.Millis) Estimate {
	return b.Estimate(now, terms, lease)
}

// Deprecated: Use [Book.SetOwner].
func (b *Book) Own(id record.NodeID, owner record.NodeID) { b.SetOwner(id, owner) }

// Deprecated: Use [Book.Enqueue].
func (b *Book) Want(now record.Millis, tasks ...Task) { b.Enqueue(now, tasks...) }

// Deprecated: Use [Estimate].
type Outlook = Estimate

// Deprecated: Use [RunHistory].
type Past = RunHistory

// Deprecated: Use [Reputation].
type Standing = Reputation

// Deprecated: Use [TooExpensive].
const TooDear = TooExpensive
