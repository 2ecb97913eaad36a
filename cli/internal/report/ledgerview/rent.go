package ledgerview

import "idlemesh/ledger/record"

// These are the values of the JSON field billed_for.
const (
	ForWork = "work"
	ForRent = "rent"
)

// Basis returns what sets the price of a task with the given usage.
func Basis(u record.Usage) string {
	if u.PaysRent() {
		return ForRent
	}
	return ForWork
}
