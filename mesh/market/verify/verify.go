// Package verify selects the tasks to check and to audit.
//
// Its functions are pure and safe for concurrent use, so anyone can reproduce a selection from the same beacon and
// receipt.
package verify

import (
	"crypto/sha256"
	"encoding/binary"

	"idlemesh/ledger/record"
)

// sampleRate is the least share of a provider's tasks that are tested, in ppm.
const sampleRate = 20_000

// A Draw is a record that a gateway signs to generate a verifiable random value (beacon). The beacon is the hash of
// the signed record. A keeper cannot bias the beacon by choosing the tree head, because it cannot predict the
// gateway's signature. Anyone can verify the beacon afterwards from the signed record.
type Draw struct {
	Root record.Ref `cbor:"1,keyasint"` // for tied bids, the root of a tree head that is newer than the bids
	Of   record.Ref `cbor:"2,keyasint"` // subject of the draw: a receipt, or a job with tied bids
}

// Type implements record.Record.
func (Draw) Type() record.Type { return "idlemesh/draw" }

// Drawn reports whether the receipt is selected at the given rate in ppm. The beacon must come from a Draw
// record for that receipt.
func Drawn(beacon, receipt record.Ref, rate uint32) bool {
	h := sha256.Sum256(append(beacon[:], receipt[:]...))
	return binary.BigEndian.Uint64(h[:8])%1e6 < uint64(rate)
}

// SpotEvery is how many confirmations by providers there are for each one that the gateway repeats.
const SpotEvery = 10

// negligible is added to a provider's collateral in CheckRate, so that tasks that cost next to nothing are only
// sampled.
const negligible = record.Credit / 1000

// CheckRate returns the share of a provider's tasks that are recomputed, in ppm. The arguments are the number of checks
// that the provider has passed since its last finding, the task's price, and the provider's bond plus holdback. At this
// rate, the expected loss from a wrong result is 1.5 times the price, or the check is certain. A cheat saves at most
// the price, so it gains nothing even if a third of the checks miss it.
//
// Audits follow the same rule, with the number of earlier audits and neither price nor collateral.
func CheckRate(passed uint32, price, collateral record.Amount) uint32 {
	if passed < record.ProbationChecks {
		return 1e6
	}
	const most = 1 << 62 // The sum must not overflow.
	price, collateral = min(price, most), min(collateral, most)
	return uint32(min(max(record.MulDiv(uint64(price), 1.5e6, uint64(price+collateral+negligible)), sampleRate), 1e6))
}

// Sampling parameters for results that cannot be fined.
const (
	unfinedRate   = 200_000 // ppm
	unfinedChecks = 5 * record.ProbationChecks
)

// UnfinedRate returns the least share of tasks that are recomputed if they come from an inexact device, in ppm. A wrong
// result then costs only the refund and the checks that follow, which must outweigh the savings of a cheat that picks
// the most expensive tasks. The argument is the number of checks that the provider has passed since its last finding.
func UnfinedRate(passed uint32) uint32 {
	if passed < unfinedChecks {
		return 2 * unfinedRate
	}
	return unfinedRate
}

// ExcuseRate returns the least share of tasks that are recomputed if a wrong result could not be fined, in ppm,
// whatever the provider's history. An honest node is rarely short of memory, so all such tasks are checked. Gateways no
// longer take another release as an excuse.
func ExcuseRate(constrained, otherRelease bool) uint32 {
	switch {
	case constrained:
		return 1e6
	case otherRelease:
		return unfinedRate
	}
	return 0
}
