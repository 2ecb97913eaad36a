package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// State gives the accounting rules read-only access to the ledger's state. The ledger implements it with its indexes,
// and tests implement it with maps. A missing item is returned as the zero value, without an error.
type State interface {
	Mesh() record.Mesh
	Balance(ID) (Balance, error)
	Job(record.Ref) (Job, error)
	Task(Task) (TaskState, error)
	Lease(record.Ref) (Lease, error)
	// Deposited reports whether a deposit has already used this external reference.
	Deposited(external string) (bool, error)
	// Minted returns the total amount deposited on the given day, which is numbered from the Unix epoch.
	Minted(day uint32) (record.Amount, error)
	// Fact looks up a fact by name and decodes it into the value that the second argument points to. If the fact does
	// not exist, that value is left unchanged.
	Fact(n Name, into any) error
}

// A Job is the stored state of a job.
type Job struct {
	Tenant record.NodeID `cbor:"1,keyasint" json:"tenant"`
	Terms  record.Job    `cbor:"2,keyasint" json:"terms"`
	Open   uint32        `cbor:"3,keyasint" json:"open"`            // leases that have not ended
	Leases uint32        `cbor:"4,keyasint" json:"leases"`          // total number of leases
	Done   uint32        `cbor:"5,keyasint" json:"done"`            // tasks with a paid receipt
	Paid   record.Amount `cbor:"6,keyasint" json:"paid"`            // total paid so far, including fees
	Why    record.Reason `cbor:"7,keyasint" json:"why"`             // why the escrow was closed; zero while it is open
	Added  record.Amount `cbor:"8,keyasint,omitempty" json:"added"` // total added to the escrow by top-ups
	// Cancelled is set once the tenant has cancelled the job.
	Cancelled bool `cbor:"9,keyasint,omitempty" json:"cancelled"`
	// Epoch counts how often another gateway has taken over (adopted) the job. Adopter is the gateway that did so
	// most recently. Adopter is zero while the tenant's original gateway supervises the job.
	Epoch   uint32        `cbor:"10,keyasint,omitempty" json:"epoch"`
	Adopter record.NodeID `cbor:"11,keyasint,omitzero" json:"adopter,omitzero"`
	// CancelledAt is the ledger time of the cancellation. It is zero if the job was cancelled below LevelFailover.
	CancelledAt record.Millis `cbor:"12,keyasint,omitempty" json:"cancelled_at,omitempty"`
}

// Known reports whether the job has ever had an escrow.
func (j Job) Known() bool { return j.Terms.Shards > 0 }

// Closed reports whether the escrow has been closed.
func (j Job) Closed() bool { return j.Why != 0 }

// supervisor returns the gateway that currently manages the job on the tenant's behalf.
func (j Job) supervisor() record.NodeID { return cmp.Or(j.Adopter, j.Terms.Delegate) }

// payable reports whether lease l can still be paid. An adoption ends that for a job without standbys.
func (j Job) payable(l Lease) bool { return l.Epoch == j.Epoch || j.Terms.Replicated() }

func (j Job) parties() []Party {
	return []Party{{j.Tenant, Payer}, {j.supervisor(), Delegate}}
}

// A Task identifies one shard of a job.
type Task struct {
	Job   record.Ref
	Shard uint32
}

// A TaskState is the stored state of a task.
type TaskState struct {
	Attempts uint32     `cbor:"1,keyasint" json:"attempts"` // total number of leases for the task
	Lease    record.Ref `cbor:"2,keyasint" json:"lease"`    // the latest lease
	Open     bool       `cbor:"3,keyasint" json:"open"`     // the latest lease is still running
	Done     bool       `cbor:"4,keyasint" json:"done"`     // the task ended with a paid receipt
	// Preempted counts the task's leases that ended by preemption.
	Preempted uint32 `cbor:"5,keyasint,omitempty" json:"preempted,omitempty"`
	// Rejected counts the task's results that a check rejected while the job was open.
	Rejected uint32 `cbor:"6,keyasint,omitempty" json:"rejected,omitempty"`
	// Moved counts the task's leases that its gateway ended for being slow.
	Moved uint32 `cbor:"7,keyasint,omitempty" json:"moved,omitempty"`
	// Saved is the number of leases that do not count against the retries because a lease has since ended at a snapshot
	// (record.Saved). It excludes those counted above. Renewable is set if the latest lease ended in that way.
	Saved     uint32 `cbor:"8,keyasint,omitempty" json:"saved,omitempty"`
	Renewable bool   `cbor:"9,keyasint,omitempty" json:"renewable,omitempty"`
}

// attemptsAllowed returns the number of leases that the task may have. Only a lost attempt uses up a retry.
func (t TaskState) attemptsAllowed(j record.Job) uint32 {
	return j.Retries + 1 + t.Preempted + t.Rejected + t.Moved + t.Saved
}

// A Lease is the stored state of a lease.
type Lease struct {
	Job      record.Ref    `cbor:"1,keyasint" json:"job"`
	Shard    uint32        `cbor:"2,keyasint" json:"shard"`
	Attempt  uint32        `cbor:"3,keyasint" json:"attempt"`
	Epoch    uint32        `cbor:"4,keyasint" json:"epoch"`
	Provider record.NodeID `cbor:"5,keyasint" json:"provider"`
	Rate     record.Amount `cbor:"6,keyasint" json:"rate"`
	Reserve  record.Amount `cbor:"7,keyasint" json:"reserve"`
	State    LeaseState    `cbor:"8,keyasint" json:"state"`
	Paid     record.Amount `cbor:"9,keyasint" json:"paid"`
	// Account is the provider's registered account, and Payee is the account of the provider's owner. Both are
	// recorded when the lease starts, and are zero if no such account existed.
	Account record.NodeID `cbor:"10,keyasint,omitzero" json:"account,omitzero"`
	Payee   record.NodeID `cbor:"11,keyasint,omitzero" json:"payee,omitzero"`
	// The next three fields describe the highest voucher that was posted to the ledger for this lease: its sequence
	// number, its amount and the work that it covers. That amount is paid if the lease is cut.
	N       uint32        `cbor:"12,keyasint,omitempty" json:"vouchers"`
	Vouched record.Amount `cbor:"13,keyasint,omitempty" json:"vouched"`
	Work    record.Work   `cbor:"14,keyasint,omitempty" json:"vouched_work"`
	// Under is set if a gateway signed the lease using a delegation from the tenant. It identifies that gateway, so
	// that the lease can be charged to the delegation's spending limit. It is zero if the tenant or the job's
	// original gateway signed the lease.
	Under record.NodeID `cbor:"15,keyasint,omitzero" json:"under,omitzero"`
	// Contest is the ledger time until which the payout can be challenged. Zero means that it cannot be challenged.
	Contest record.Millis `cbor:"16,keyasint,omitempty" json:"contest,omitempty"`
	// Rent is the rent of the signed lease.
	Rent record.Rent `cbor:"24,keyasint,omitempty" json:"rent,omitempty"`
	// Checked is the result of the lease's check, or zero if it has had none.
	Checked record.CheckResult `cbor:"25,keyasint,omitempty" json:"checked,omitempty"`
	// DrawnOn is the day on which the settlement drew the lease for a check, or zero. Withheld is the part of the earnings
	// that went to the holdback until that check.
	DrawnOn  uint32        `cbor:"26,keyasint,omitempty" json:"drawn_on,omitempty"`
	Withheld record.Amount `cbor:"27,keyasint,omitempty" json:"withheld,omitempty"`
}

// account returns the provider's account.
func (l Lease) account() record.NodeID { return cmp.Or(l.Account, l.Provider) }

// payee returns the account that receives the payout.
func (l Lease) payee() record.NodeID { return cmp.Or(l.Payee, l.account()) }

// zeroIfDefault returns zero if id equals the given default, and id otherwise, so that default values are not stored.
func zeroIfDefault(id, usual record.NodeID) record.NodeID {
	if id == usual {
		return record.NodeID{}
	}
	return id
}

// A LeaseState says whether a lease is running and, if not, how it ended.
type LeaseState uint8

// Lease states. The zero value means that the lease does not exist.
const (
	Running LeaseState = iota + 1
	Settled            // ended with a paid receipt
	Lost               // ended with an unpaid receipt because the node stopped the run
	Cut                // ended without a receipt
)

var leaseStates = [...]string{Running: "running", Settled: "settled", Lost: "lost", Cut: "cut"}

// String returns the state's name.
func (s LeaseState) String() string {
	if s == 0 || int(s) >= len(leaseStates) {
		return "unknown"
	}
	return leaseStates[s]
}

// MarshalText returns the state's name.
func (s LeaseState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Effects describes the result of applying an entry: the transfers that it makes and all other state that it changes.
// The ledger stores the effects, and an auditor recomputes them.
type Effects struct {
	Legs     []Leg
	Balances []Changed // one per account, in order of first use

	// Job, Task and Lease identify the objects that the entry refers to. Each has a matching field, such as JobAfter,
	// that holds the object's new state or is nil if the object is unchanged.
	Job      record.Ref
	JobAfter *Job

	Task      Task
	TaskAfter *TaskState

	Lease      record.Ref
	LeaseAfter *Lease

	// The next three fields are set only for a deposit. They hold the deposit's external reference, its day, and the
	// total deposited on that day.
	External string
	Day      uint32
	Minted   record.Amount

	Facts []Fact // facts to store, at most one per name

	Parties []Party // parties that the entry concerns, besides its author
}

// A Party is a participant in an entry, with its roles.
type Party struct {
	ID   record.NodeID
	Role Role
}

// A Role is a bit set of the roles that a party has in an entry.
type Role uint8

// Roles that a party can have in an entry.
const (
	Author   Role = 1 << iota // signed the entry
	Payer                     // the job's tenant, or the recipient of a deposit
	Delegate                  // the gateway that may spend for the tenant
	Seller                    // the lease's provider
)

// A Changed is an account's balance before and after an entry.
type Changed struct {
	Account       ID
	Before, After Balance
}

// Day returns the number of UTC days since the Unix epoch. Deposit caps and vesting use these days.
func Day(t record.Millis) uint32 { return uint32(max(t, 0) / 86_400_000) }
