package account

import (
	"cmp"
	"crypto/sha256"
	"slices"

	"idlemesh/ledger/record"
)

// postVoucher records the highest voucher of a running lease. The voucher's amount is then paid unless the lease ends
// with a receipt that waives it. From LevelBilling on no voucher is recorded, so only a receipt can be paid.
func postVoucher(t entryContext, signed record.Signed[record.Voucher]) (Effects, error) {
	v := signed.Value
	l, job, err := runningLease(t, v.Lease)
	if err != nil {
		return Effects{}, err
	}
	if err := checkSpender(t, job, signed.By(), "a voucher"); err != nil {
		return Effects{}, err
	}
	switch level, err := LevelOf(t); {
	case err != nil:
		return Effects{}, err
	case level >= record.LevelBilling:
		return Effects{}, rejectf(ErrEntry, "from feature level %d on, a voucher is paid only together with a receipt",
			record.LevelBilling)
	case v.Epoch != l.Epoch || !job.payable(l):
		return Effects{}, rejectf(ErrEntry, "epoch mismatch: voucher has %d, lease has %d, job has %d",
			v.Epoch, l.Epoch, job.Epoch)
	case v.N <= l.N:
		return Effects{}, rejectf(ErrDuplicate, "voucher %d is not newer than posted voucher %d", v.N, l.N)
	case v.Amount < l.Vouched || v.Work < l.Work:
		return Effects{}, rejectf(ErrEntry, "the voucher has a lower amount or less work than the posted one")
	case v.Amount > l.Reserve:
		return Effects{}, rejectf(ErrEntry, "voucher amount %v exceeds the reserve of %v", v.Amount, l.Reserve)
	case v.Amount > Charge(l.Rate, v.Work):
		return Effects{}, rejectf(ErrEntry, "voucher amount %v exceeds the charge for %v ms of work", v.Amount, v.Work)
	}
	l.N, l.Vouched, l.Work = v.N, v.Amount, v.Work
	return Effects{
		Job: l.Job, Lease: v.Lease, LeaseAfter: &l, Parties: append(job.parties(), Party{l.Provider, Seller}),
	}, nil
}

// A Mandate is the stored state of a delegation, by which a tenant lets another gateway spend a job's escrow. It
// holds the spending limits and the amount used so far.
type Mandate struct {
	Amount  record.Amount `cbor:"1,keyasint"`
	Rate    record.Amount `cbor:"2,keyasint"`
	Expires record.Millis `cbor:"3,keyasint"`
	Drawn   record.Amount `cbor:"4,keyasint,omitempty"` // amount reserved or paid so far
}

func mandateName(job record.Ref, gateway record.NodeID) Name {
	return Name{FactDelegation, sha256.Sum256(append(job[:], gateway[:]...))}
}

// delegate authorises another gateway to take over a job. If that gateway already has a delegation for the job, the
// limits are replaced, and the amount already spent counts against the new limits.
func delegate(t entryContext, d record.Delegation) (Effects, error) {
	job, err := activeJob(t, d.Job)
	if err != nil {
		return Effects{}, err
	}
	tenant, err := AccountOf(t, job.Tenant)
	if err != nil {
		return Effects{}, err
	}
	_, known := t.Mesh().Gateway(d.Gateway)
	switch {
	case t.account != tenant:
		return Effects{}, rejectf(ErrAuthor, "only the tenant can delegate a job")
	case !known:
		return Effects{}, rejectf(ErrEntry, "delegate %s is not a gateway of this mesh", d.Gateway.Short())
	case job.Terms.HasGateway(d.Gateway):
		return Effects{}, rejectf(ErrEntry, "the job names that gateway already")
	case d.Expires <= t.now:
		return Effects{}, rejectf(ErrClosed, "the delegation has already expired")
	}
	name := mandateName(d.Job, d.Gateway)
	var m Mandate
	if err := t.Fact(name, &m); err != nil {
		return Effects{}, err
	}
	m.Amount, m.Rate, m.Expires = d.Amount, d.Rate, d.Expires
	f := Effects{Job: d.Job, Parties: append(job.parties(), Party{d.Gateway, Delegate})}
	f.setFact(name.Kind, name.Of, m)
	return f, nil
}

// checkStandbys validates the standby gateways of a new job.
func checkStandbys(s State, j record.Job) error {
	if !j.Replicated() {
		return nil
	}
	if len(j.Standbys) > record.MaxStandbys {
		return rejectf(ErrEntry, "%d standby gateways: want at most %d", len(j.Standbys), record.MaxStandbys)
	}
	for i, id := range j.Standbys {
		if _, ok := s.Mesh().Gateway(id); !ok {
			return rejectf(ErrEntry, "standby %s is not a gateway of this mesh", id.Short())
		}
		if id == j.Delegate || slices.Contains(j.Standbys[:i], id) {
			return rejectf(ErrEntry, "the job names gateway %s twice", id.Short())
		}
	}
	return requireLevel(s, record.LevelFailover, "a job with standby gateways")
}

// checkNoRetention rejects an erasable job that the keepers audit. Its tenant could erase the transcripts and then win
// a challenge that the provider can no longer answer.
func checkNoRetention(s State, j record.Job) error {
	if !j.NoRetention {
		return nil
	}
	if j.Audit == record.AuditAny {
		return rejectf(ErrEntry, "a job without retention cannot be audited by the keepers")
	}
	return requireLevel(s, record.LevelFailover, "a job without retention")
}

// checkGPUs validates the number of GPUs that a new job asks for.
func checkGPUs(s State, j record.Job) error {
	switch n := j.Needs.GPUs; {
	case n == 0:
		return nil
	case n > record.MaxDevices:
		return rejectf(ErrEntry, "%d GPUs for each task: want at most %d", n, record.MaxDevices)
	}
	return requireLevel(s, record.LevelDevices, "a job that names its number of GPUs")
}

// checkFeatures validates the provider features and the class of kernels that a new job names.
func checkFeatures(s State, j record.Job) error {
	switch {
	case j.Needs.Class > record.ComputeBound:
		return rejectf(ErrEntry, "%v is not a class of kernels", j.Needs.Class)
	case j.Needs.Class != 0:
		return requireLevel(s, record.LevelBilling, "a job that names its class of kernels")
	case j.Needs.Features == 0:
		return nil
	}
	return requireLevel(s, record.LevelCommerce, "a job that names provider features")
}

// CancelGrace is how long after a cancellation the tenant must wait before it may cut the job's leases itself. The
// delay lets the gateway settle them, or their providers redeem their vouchers.
const CancelGrace record.Millis = 30_000

// checkCutter verifies that the author may end a lease without a receipt. The supervising gateway always may. The
// tenant may after CancelGrace, so that it can recover its escrow when all of the job's gateways are lost.
func checkCutter(t entryContext, job Job) error {
	if supervises(t, job, t.by) {
		return nil
	}
	tenant, err := AccountOf(t, job.Tenant)
	switch {
	case err != nil:
		return err
	case t.account != tenant || !job.Cancelled:
		return rejectf(ErrAuthor, "only the job's supervisor can cut a lease, or its tenant after cancelling the job")
	case t.now < job.CancelledAt+CancelGrace:
		return rejectf(ErrAuthor, "the tenant can cut a lease %v after cancelling the job", CancelGrace.Duration())
	}
	return requireLevel(t, record.LevelFailover, "a lease cut by the tenant")
}

// adopt lets a gateway take over as a job's supervisor, and starts a new epoch. The gateway needs a delegation from
// the tenant, unless the job names it as its delegate or as a standby, or is a team's orphan.
func adopt(t entryContext, a record.Adopt) (Effects, error) {
	job, err := activeJob(t, a.Job)
	if err != nil {
		return Effects{}, err
	}
	var m Mandate
	isOrphaned, err := isOrphan(t, job)
	if err = cmp.Or(err, t.Fact(mandateName(a.Job, t.by), &m)); err != nil {
		return Effects{}, err
	}
	isAllowed := job.Terms.HasGateway(t.by) || m.Expires != 0 && m.Expires >= t.now
	switch {
	case !isGateway(t, t.by):
		return Effects{}, rejectf(ErrAuthor, "%s is not a gateway of this mesh", t.by.Short())
	case !isAllowed && !isOrphaned:
		return Effects{}, rejectf(ErrAuthor, "the tenant has not delegated the job to %s", t.by.Short())
	case t.by == job.supervisor():
		return Effects{}, rejectf(ErrDuplicate, "the job is already supervised by %s", t.by.Short())
	case a.Epoch <= job.Epoch:
		return Effects{}, rejectf(ErrDuplicate, "epoch %d has already begun", job.Epoch)
	case a.Epoch != job.Epoch+1:
		return Effects{}, rejectf(ErrEntry, "got epoch %d, want %d", a.Epoch, job.Epoch+1)
	}
	job.Epoch, job.Adopter = a.Epoch, zeroIfDefault(t.by, job.Terms.Delegate)
	return Effects{Job: a.Job, JobAfter: &job, Parties: job.parties()}, nil
}

// useDelegation checks that a new lease is within the spending limits that the tenant delegated to the gateway, and
// charges the lease's reserved amount to those limits. To prevent self-dealing, the provider must not be the gateway
// itself or share an owner with it.
func (f *Effects) useDelegation(t entryContext, signed record.Lease, l Lease) error {
	if l.Under == (record.NodeID{}) {
		return nil
	}
	gateway, err := AccountOf(t, l.Under)
	if err != nil {
		return err
	}
	group, err := payee(t, gateway)
	if err != nil {
		return err
	}
	var m Mandate
	if err := t.Fact(mandateName(l.Job, l.Under), &m); err != nil {
		return err
	}
	switch {
	case t.now > m.Expires:
		return rejectf(ErrClosed, "the delegation has expired")
	case signed.Rate > m.Rate:
		return rejectf(ErrEntry, "rate %v is above the delegation's %v", signed.Rate, m.Rate)
	case group == l.payee() || gateway == l.account():
		return rejectf(ErrAuthor, "a delegate cannot lease from its own owner group")
	}
	return f.chargeDelegation(t, l, l.Reserve)
}

// chargeDelegation deducts the amount from the gateway's delegated spending limit. It does nothing if the lease was
// not signed under a delegation.
func (f *Effects) chargeDelegation(t entryContext, l Lease, amount record.Amount) error {
	if l.Under == (record.NodeID{}) {
		return nil
	}
	name := mandateName(l.Job, l.Under)
	var m Mandate
	if err := t.Fact(name, &m); err != nil {
		return err
	}
	if left := m.Amount - min(m.Drawn, m.Amount); amount > left {
		return rejectf(ErrEntry, "the delegation has %v left, %v are needed", left, amount)
	}
	m.Drawn += amount // This cannot overflow: the sum is at most m.Amount.
	f.setFact(name.Kind, name.Of, m)
	return nil
}

// refundDelegation adds the amount that a lease reserved but did not spend back to the gateway's delegated spending
// limit.
func (f *Effects) refundDelegation(t entryContext, l Lease, amount record.Amount) error {
	if l.Under == (record.NodeID{}) || amount == 0 {
		return nil
	}
	name := mandateName(l.Job, l.Under)
	var m Mandate
	if err := t.Fact(name, &m); err != nil {
		return err
	}
	m.Drawn -= min(amount, m.Drawn)
	f.setFact(name.Kind, name.Of, m)
	return nil
}
