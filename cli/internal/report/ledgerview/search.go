package ledgerview

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/books"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A Filter is one flag of `meshctl ledger query`.
type Filter struct {
	Name, Usage string
	Set         func(*wire.QueryRequest, string) error
}

// Filters lists the flags of `ledger query` that the dashboard shares.
var Filters = [...]Filter{
	{"account", "Only entries that change the balance of `ACCOUNT`, or in a team involve it",
		func(q *wire.QueryRequest, s string) error {
			return q.Account.UnmarshalText([]byte(s))
		}},
	{"author", "Only entries signed by the key or account `ID`", func(q *wire.QueryRequest, s string) error {
		return q.Author.UnmarshalText([]byte(s))
	}},
	{"node", "Only entries about the leases and benchmarks of the provider `NODE`",
		func(q *wire.QueryRequest, s string) error {
			return q.Node.UnmarshalText([]byte(s))
		}},
	{"lease", "Only entries about the lease `REF`", func(q *wire.QueryRequest, s string) error {
		return q.Lease.UnmarshalText([]byte(s))
	}},
	{"hash", "Only the entry with the hash `REF`", func(q *wire.QueryRequest, s string) error {
		return q.Hash.UnmarshalText([]byte(s))
	}},
	{"type", "Only entries of `TYPE`, such as job, lease, settle (a task's payout), attestation or withdraw",
		func(q *wire.QueryRequest, s string) (err error) {
			q.Kind, err = parseType(s)
			return err
		}},
	{"since", "Only entries since `TIME`: a date or time in UTC, or a duration ago such as 24h",
		func(q *wire.QueryRequest, s string) (err error) {
			q.Since, err = ParseTimeOrAge(s)
			return err
		}},
	{"until", "Only entries before `TIME`", func(q *wire.QueryRequest, s string) (err error) {
		q.Until, err = ParseTimeOrAge(s)
		return err
	}},
	{"from", "Start at index `N`", func(q *wire.QueryRequest, s string) (err error) {
		q.From, err = ParseIndex(s)
		return err
	}},
	{"limit", "List at most `N` entries", func(q *wire.QueryRequest, s string) (err error) {
		q.Limit, err = jobspec.Count(s)
		return err
	}},
}

// NamesParty reports whether the filter's value is the ID of an account or a node, which FindParty can expand.
func (f Filter) NamesParty() bool {
	return f.Name == "account" || f.Name == "author" || f.Name == "node"
}

// ParseTimeOrAge parses a time, by default in UTC, or an age such as 24h, which means 24 hours ago.
func ParseTimeOrAge(s string) (record.Millis, error) {
	at, err := humanize.ParseTime(s, time.Now().UTC(), humanize.Past)
	if err != nil {
		return 0, err
	}
	return record.At(at), nil
}

// ParseMonth parses a month, and returns its start and that of the next month in UTC.
func ParseMonth(s string) (since, until record.Millis, err error) {
	start, err := humanize.ParseMonth(s)
	if err != nil {
		return 0, 0, err
	}
	return books.Month(start.Format("2006-01"))
}

// ParseIndex parses the index of a ledger entry.
func ParseIndex(s string) (uint64, error) {
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return 0, fmt.Errorf("invalid index %q: expected a non-negative integer", s)
	}
	return n, nil
}

// Search returns the newest entries that match the filters of `ledger query`. It returns at most q.Limit entries, and
// only considers indexes below q.Size. The value callback returns the value of a filter flag. If nothing matches,
// the second result says why.
func Search(
	ctx context.Context, cl *client.Client, q wire.QueryRequest, value func(flag string) string,
) (found []EntryView, whyEmpty string, _ error) {
	q.Reverse = true
	for _, f := range Filters {
		if s := value(f.Name); s != "" && f.Name != "limit" {
			if f.NamesParty() {
				id, err := FindParty(ctx, cl, s, members.Kind(f.Name == "node"), cl.ID())
				if err != nil {
					return nil, "", err
				}
				s = id.String()
			}
			if err := f.Set(&q, s); err != nil {
				return nil, "", term.Usage("", "%s: %v", f.Name, err)
			}
		}
	}
	if s := value("job"); s != "" {
		prefix, err := jobspec.JobPrefix(s)
		if err != nil {
			return nil, "", err
		}
		if q.Job, err = record.ParseRef(prefix); err != nil { // A prefix may match any tenant's job.
			q.Job, err = jobspec.FindJobIn(Pages(ctx, cl, wire.QueryRequest{Kind: record.TypeJob}), prefix)
		}
		if err != nil {
			return nil, "", err
		}
	}
	viewer := NewViewer(cl)
	for row, err := range Matches(ctx, cl, q) {
		if err != nil {
			return nil, "", err
		}
		v, err := viewer.View(ctx, row)
		if err != nil {
			return nil, "", err
		}
		found = append(found, v)
	}
	if len(found) == 0 && q.Size == 0 {
		whyEmpty = WhyEmpty(ctx, cl, q, func(flag string) string { return flag + " " + value(flag) })
	}
	return found, whyEmpty, nil
}
