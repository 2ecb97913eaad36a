// Package books converts one party's ledger entries to double-entry bookkeeping: statements, monthly reports and
// files for plain-text accounting programs.
//
// The output depends only on the entries and the amounts that they moved. Every line balances. Closing balances are
// computed from the opening balances and the lines, so comparing them with the ledger reveals a missing entry. A
// Statement is not safe for concurrent use.
package books

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// An Entry describes one ledger entry that changed a party's accounts.
type Entry struct {
	Index uint64
	Time  record.Millis
	Kind  string     // name of the entry type
	Job   record.Ref // zero if the entry concerns no job
	Pays  bool       // the party is the job's tenant and so owns its escrow
	Moves []Move     // changes to the party's, the escrow's and the mesh's accounts
}

// A Move holds the amounts that an entry posted to one account.
type Move struct {
	Account       account.ID
	Debit, Credit record.Amount
}

// A Name is a colon-separated account name, as accounting programs use.
type Name string

// The accounts that a party owns.
const (
	Available Name = "assets:available" // spendable balance
	Escrow    Name = "assets:escrow"    // set aside for the party's jobs
	Earned    Name = "assets:earned"
	Held      Name = "assets:held" // earned, but not yet payable
	Stake     Name = "assets:stake"
	Bound     Name = "assets:bound" // all other assets of the party
)

// These accounts take the other side of a posting to the party's own accounts. Expense and income accounts are named
// after the entry type, except that payments for work and for its checks use the name "compute".
const (
	Mint    Name = "equity:mint" // source of deposits and destination of withdrawals
	Fees    Name = "expenses:fees"
	Compute Name = "compute" // a subaccount of expenses or income

	opening  Name = "equity:opening"
	spending      = "expenses:" + Compute
	earnings      = "income:" + Compute
)

// A Posting changes one account. A positive amount is a debit, which increases the party's assets.
type Posting struct {
	Account Name
	Amount  int64 // µcredits
}

// A Line is the journal transaction for one entry. Its postings sum to 0, and the party's own accounts come first.
type Line struct {
	Index    uint64
	Time     record.Millis
	Kind     string
	Job      record.Ref
	Postings []Posting
}

var (
	// ErrAmount is returned for an amount large enough to overflow the totals.
	ErrAmount = errors.New("amount is too large for the books")
	// ErrBooks is returned when the entries do not add up to the balances that the ledger reports.
	ErrBooks = errors.New("books do not balance")
)

// Post returns the journal line for e in party's books. The line has no postings if e did not change the party's
// accounts.
func Post(party record.NodeID, e Entry) (Line, error) {
	l := Line{Index: e.Index, Time: e.Time, Kind: e.Kind, Job: e.Job}
	var own, mint int64
	var work workAmounts
	for _, m := range e.Moves {
		n, err := net(m)
		if err != nil {
			return l, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		name, mine := ownAccount(party, e.Pays, e.Job, m.Account)
		switch {
		case mine:
			own += n
			l.add(name, n)
		case m.Account.Kind == account.Fees:
			name = Fees
		case m.Account.Kind == account.Mint:
			mint += n
			continue
		default:
			continue
		}
		work.add(e, name, m)
	}
	l.add(Fees, work.fees)
	l.add(spending, work.paid-work.fees)
	l.add(earnings, -work.earned)
	switch rest := own + work.paid - work.earned; {
	case mint != 0 && rest+mint == 0:
		l.add(Mint, mint)
	case rest < 0:
		l.add("expenses:"+Name(e.Kind), -rest)
	default:
		l.add("income:"+Name(e.Kind), -rest)
	}
	return l, nil
}

// workAmounts holds what a party has paid and earned for work in one entry. The two are never netted, so a tenant whose
// own node has run its task books both.
type workAmounts struct {
	paid, fees int64 // the fees are a part of what is paid
	earned     int64 // negative if pay is taken back, or passes from a node to its owner
}

// add counts a move of one of the party's accounts, or of the mesh's fees.
func (w *workAmounts) add(e Entry, name Name, m Move) {
	debit, credit := int64(m.Debit), int64(m.Credit)
	var change workAmounts
	switch e.Kind {
	case record.TypeSettle.String(), record.TypeCut.String(): // Either may also refund the rest of the escrow.
		change = workAmounts{paid: debit - credit, fees: credit, earned: credit - debit}
	case record.TypeBookingEnd.String(): // A guarantee that the provider forfeits to the tenant is no price of work.
		change = workAmounts{paid: debit, fees: credit, earned: credit}
	case record.TypeCheck.String(), record.TypeVest.String(): // What the mesh pays a checker is not the tenant's fee.
		change = workAmounts{paid: debit, earned: credit - debit}
	}
	switch {
	case name == Earned || name == Held:
		w.earned += change.earned
	case e.Pays && (name == Available || name == Escrow):
		w.paid += change.paid
	case e.Pays && name == Fees:
		w.fees += change.fees
	}
}

// ownAccount returns the bookkeeping name of a ledger account and whether the party owns it.
func ownAccount(party record.NodeID, pays bool, job record.Ref, id account.ID) (Name, bool) {
	if id.Kind == account.Escrow {
		return Escrow, pays && record.Ref(id.Owner) == job
	}
	if record.NodeID(id.Owner) != party {
		return "", false
	}
	switch id.Kind {
	case account.Tenant:
		return Available, true
	case account.Provider:
		return Earned, true
	case account.Holdback:
		return Held, true
	case account.Stake:
		return Stake, true
	}
	return Bound, true
}

func (l *Line) add(to Name, n int64) {
	if n == 0 {
		return
	}
	for i := range l.Postings {
		if p := &l.Postings[i]; p.Account == to {
			p.Amount += n
			return
		}
	}
	l.Postings = append(l.Postings, Posting{to, n})
}

// maxAmount is the largest amount accepted. It leaves enough headroom that sums cannot overflow an int64.
const maxAmount = math.MaxInt64 / 1024

func net(m Move) (int64, error) {
	if m.Debit > maxAmount || m.Credit > maxAmount {
		return 0, fmt.Errorf("%w: %v", ErrAmount, max(m.Debit, m.Credit))
	}
	return int64(m.Credit) - int64(m.Debit), nil
}

// Balances maps account names to their balances in µcredits.
type Balances map[Name]int64

// Add posts a line to b.
func (b Balances) Add(l Line) error {
	for _, p := range l.Postings {
		n := b[p.Account] + p.Amount
		if n > maxAmount || n < -maxAmount {
			return fmt.Errorf("entry %d: %w", l.Index, ErrAmount)
		}
		b[p.Account] = n
	}
	return nil
}

// Own returns the party's own accounts in b, sorted by name.
func (b Balances) Own() []Posting {
	var out []Posting
	for name, n := range b {
		if name.own() {
			out = append(out, Posting{name, n})
		}
	}
	slices.SortFunc(out, func(a, b Posting) int { return cmpNames(a.Account, b.Account) })
	return out
}

// order is the display order of a party's accounts.
var order = [...]Name{Available, Escrow, Earned, Held, Stake, Bound}

func (n Name) own() bool { return slices.Contains(order[:], n) }

func cmpNames(a, b Name) int { return slices.Index(order[:], a) - slices.Index(order[:], b) }

// Check compares the balances in b with those that the ledger reports. Each element of accounts holds the lifetime
// posted totals of one account.
func (b Balances) Check(party record.NodeID, accounts []Move) error {
	want := Balances{}
	for _, m := range accounts {
		n, err := net(m)
		if err != nil {
			return err
		}
		if name, mine := ownAccount(party, false, record.Ref{}, m.Account); mine {
			want[name] += n
		}
	}
	for _, name := range order {
		// Skip the escrow, because the ledger lists escrow accounts under their jobs and not under the party.
		if name != Escrow && b[name] != want[name] {
			return fmt.Errorf("%w: the entries for %s add up to %d µcredits, but its balance is %d",
				ErrBooks, name, b[name], want[name])
		}
	}
	return nil
}
