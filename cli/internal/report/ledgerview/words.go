package ledgerview

import (
	"strings"

	"idlemesh/ledger/record"
)

// closeInTeam is a team's name for the entry that ends a job.
const closeInTeam = "close"

// typeSynonyms maps the words of the manual and of the commands to the types of entry that they mean.
var typeSynonyms = map[string]record.EntryType{
	"payment": record.TypeSettle, "settlement": record.TypeSettle, "receipt": record.TypeSettle,
	"earning": record.TypeSettle, "benchmark": record.TypeAttest, "attest": record.TypeAttest,
	"withdrawal": record.TypeWithdraw, "dispute": record.TypeChallenge, "reservation": record.TypeBooking,
	"bond": record.TypeStake, "invite": record.TypeInvitation, "device-test": record.TypeObservation,
	"verdict": record.TypeCheck, closeInTeam: record.TypeClose,
}

// parseType parses the name of a type of entry, or a synonym. Case and the plural do not matter.
func parseType(s string) (record.EntryType, error) {
	word := strings.NewReplacer(" ", "-", "_", "-").Replace(strings.ToLower(strings.TrimSpace(s)))
	for _, name := range []string{word, strings.TrimSuffix(word, "s")} {
		if kind, err := record.ParseEntryType(name); err == nil {
			return kind, nil
		}
		if kind, ok := typeSynonyms[name]; ok {
			return kind, nil
		}
	}
	return record.ParseEntryType(s)
}

// TypeNote explains a type whose name people also use for settle entries. It is empty for other types.
func TypeNote(kind record.EntryType) string {
	switch kind {
	case record.TypePayout:
		return "the type payout is money sent for a withdrawal; the payouts for tasks have the type settle"
	case record.TypeAttest:
		return "an attestation is a provider's signed benchmark; its signed receipts for tasks have the type settle"
	}
	return ""
}

// KindsInTeam returns the names of the types of entry that a team's members look for.
func KindsInTeam() (names []string) {
	for _, kind := range []record.EntryType{
		record.TypeJob, record.TypeLease, record.TypeSettle, record.TypeCut, record.TypeCheck, record.TypeAttest,
		record.TypeInvitation, record.TypeCancel, record.TypeDirective,
	} {
		names = append(names, kind.String())
	}
	return append(names, closeInTeam)
}
