package record

import "fmt"

// A Challenge disputes a payout, alleging that the provider did not do the work. The payout and a deposit from the
// challenger are frozen until the dispute ends.
type Challenge struct {
	Lease    Ref    `cbor:"1,keyasint"`
	Deadline Millis `cbor:"2,keyasint"` // ledger time by which the provider must answer
}

// An Answer is the provider's response to a Challenge. It gives the keepers access to the task's transcript, so that
// they can replay the task.
type Answer struct {
	Lease Ref `cbor:"1,keyasint"`
	// Opening is the hash of a Manifest that contains the task's transcript and is encrypted to the keepers. The
	// entry's author must make that blob available for download. If the job's audit mode is AuditAny, the manifest
	// from the receipt can be reused.
	Opening Ref `cbor:"2,keyasint"`
}

// Judging is how long the keepers have to decide a dispute after the provider has answered.
const Judging Millis = 7 * 86_400_000

// A Resolve ends a challenge with a verdict. A quorum of keepers must approve the verdict, unless it is the default
// verdict after a missed deadline.
type Resolve struct {
	Lease   Ref     `cbor:"1,keyasint"`
	Verdict Verdict `cbor:"2,keyasint"`
}

// A Verdict is the outcome of a challenge.
type Verdict uint8

// Possible verdicts.
const (
	Upheld    Verdict = iota + 1 // the receipt is false, or the provider did not answer
	Dismissed                    // the receipt is correct
	Undecided                    // the keepers did not decide in time
)

var verdicts = [...]string{Upheld: "upheld", Dismissed: "dismissed", Undecided: "undecided"}

// ParseVerdict reads a verdict's name.
func ParseVerdict(s string) (Verdict, error) {
	for v, name := range verdicts {
		if name == s && s != "" {
			return Verdict(v), nil
		}
	}
	return 0, fmt.Errorf("invalid verdict %q: want upheld, dismissed or undecided", s)
}

// String returns the verdict's name.
func (v Verdict) String() string {
	if v == 0 || int(v) >= len(verdicts) {
		return "open"
	}
	return verdicts[v]
}

// MarshalText returns the verdict's name.
func (v Verdict) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// An Audit is a job's audit mode: who may read the data needed to replay its tasks.
type Audit uint8

// Audit modes.
const (
	AuditSelf Audit = iota // the tenant and its gateway may read the data
	AuditAny               // the keepers may read it too, which allows challenges
	AuditNone              // only the tenant may read the data
)

var audits = [...]string{AuditSelf: "self", AuditAny: "any", AuditNone: "none"}

// ParseAudit parses the name of an audit mode.
func ParseAudit(s string) (Audit, error) {
	for a, name := range audits {
		if name == s {
			return Audit(a), nil
		}
	}
	return 0, fmt.Errorf("invalid audit mode %q: use self, any or none", s)
}

// String returns the name of the audit mode.
func (a Audit) String() string {
	if int(a) >= len(audits) {
		return "unknown"
	}
	return audits[a]
}

// MarshalText returns the name of the audit mode.
func (a Audit) MarshalText() ([]byte, error) { return []byte(a.String()), nil }
