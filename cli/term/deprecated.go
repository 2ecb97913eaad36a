package term

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// Deprecated: Use [humanize.Credits].
func Credits(a record.Amount) string { return humanize.Credits(a) }

// Deprecated: Use [humanize.Plural].
func Plural(n int, what string) string { return humanize.Plural(n, what) }

// Deprecated: Use [ReadFileLimit].
func ReadSome(path string, most int64) ([]byte, error) { return ReadFileLimit(path, most) }

// Deprecated: Use [humanize.Size].
func Size(n uint64) string { return humanize.Size(n) }

// Deprecated: Use [humanize.Span].
func Span(ms record.Millis) string { return humanize.Span(ms) }

// Deprecated: Use [Terminal.PrintError].
func (t Terminal) Complain(err error) { t.PrintError(err) }
