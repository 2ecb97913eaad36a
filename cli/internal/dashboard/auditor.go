package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/books"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// entryKinds returns the types of entry that the search form offers.
func entryKinds(priced bool) (names []string) {
	if !priced {
		return ledgerview.KindsInTeam()
	}
	for n := range math.MaxUint8 {
		if kind, err := record.ParseEntryType(record.EntryType(n).String()); err == nil {
			names = append(names, kind.String())
		}
	}
	return names
}

// searchValue returns the value that the search form gives for a flag of `ledger query`. The form can use either
// ?FLAG=VALUE or ?by=FLAG&q=VALUE.
func searchValue(r *http.Request, flag string) string {
	if r.FormValue("by") == flag {
		flag = "q"
	}
	return strings.TrimSpace(r.FormValue(flag))
}

type entriesView struct {
	Entries        []ledgerview.EntryView
	Older          string
	WhyEmpty, Note string
}

func entries(r *http.Request, cl *client.Client) (_ any, err error) {
	q := wire.QueryRequest{Limit: pageRows}
	q.Size, _ = strconv.ParseUint(r.FormValue("before"), 10, 63)
	if index := searchValue(r, "index"); index != "" {
		_, e, err := prove(r.Context(), cl, index)
		return entriesView{Entries: []ledgerview.EntryView{e}}, err
	}
	var v entriesView
	kind, _ := record.ParseEntryType(searchValue(r, "type")) // Search reports an invalid type.
	v.Note = ledgerview.TypeNote(kind)
	v.Entries, v.WhyEmpty, err = ledgerview.Search(r.Context(), cl, q,
		func(flag string) string { return searchValue(r, flag) })
	if len(v.Entries) == pageRows && v.Entries[pageRows-1].Index > 0 {
		next := r.URL.Query()
		next.Set("before", fmt.Sprint(v.Entries[pageRows-1].Index))
		v.Older = "?" + next.Encode()
	}
	return v, err
}

// selectedAccount returns the account that was searched for, or else the user's own.
func selectedAccount(r *http.Request, cl *client.Client) (record.NodeID, error) {
	return ledgerview.FindParty(r.Context(), cl, cmp.Or(searchValue(r, "account"), cl.ID().String()),
		members.Account, cl.ID())
}

type balancesView struct {
	wire.BalanceReply
	Of record.NodeID
}

func balances(r *http.Request, cl *client.Client) (any, error) {
	id, err := selectedAccount(r, cl)
	if err != nil {
		return nil, err
	}
	b, err := cl.Balance(r.Context(), id)
	return balancesView{b, b.Account}, err
}

func sendStatement(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	id, err := selectedAccount(r, cl)
	if err != nil {
		return err
	}
	as, month := r.FormValue("as"), r.FormValue("month")
	write := map[string]func(*books.Statement, io.Writer) error{
		"csv": (*books.Statement).WriteCSV, "ledger": (*books.Statement).WriteLedger,
		"beancount": (*books.Statement).WriteBeancount}[as]
	if write == nil {
		return term.Usage("", "invalid format %q: use csv, ledger or beancount", as)
	}
	since, until := record.Millis(0), record.At(time.Now())+1
	if month != "" {
		if since, until, err = ledgerview.ParseMonth(month); err != nil {
			return term.Usage("", "%v", err)
		}
	}
	s, err := ledgerview.StatementOf(r.Context(), cl, id, since, until)
	if err != nil {
		return err
	}
	download(w, id.Short()+"-"+cmp.Or(month, "all")+"."+as, "application/octet-stream")
	return write(s, w)
}

type totalsView struct {
	Entries      uint64
	Issued, Held int64
	Kinds        []bar
}

// startVerify starts a replay of the whole ledger. That is expensive, so it runs only on request.
func (d *Dashboard) startVerify(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	d.totals.refresh(d, r, func(ctx context.Context) (totalsView, error) {
		sums, entries, err := ledgerview.Totals(ctx, cl, d.totals.progress)
		v := totalsView{Entries: entries, Issued: -sums[account.Mint]}
		for _, kind := range slices.Sorted(maps.Keys(sums)) {
			if kind != account.Mint {
				v.Held, v.Kinds = v.Held+sums[kind],
					append(v.Kinds, bar{Name: kind.String(), Amount: record.Amount(sums[kind])})
			}
		}
		v.Kinds = scaled(v.Kinds)
		return v, err
	})
	return redirect(w, r, "/auditor", nil)
}

func (d *Dashboard) verifyResult(*http.Request) (any, error) { return d.totals.peek() }
