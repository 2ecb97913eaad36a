package dashboard

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// partsInUse leaves out the parts that are only about money, if the mesh is a team.
func (d *Dashboard) partsInUse(parts []part) []part {
	if !d.inTeam.Load() {
		return parts
	}
	money := []string{"earnings", "income", "buy", "funds", "costs", "classes", "balances", "withdrawals"}
	return slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return slices.Contains(money, p.name) })
}

// maxQueued is the number of jobs that the team's page lists.
const maxQueued = 200

type queueView struct {
	client.Queue
	More  int
	Names directory
}

func queue(r *http.Request, cl *client.Client) (any, error) {
	q, err := cl.Queue(r.Context())
	v := queueView{Queue: q, More: max(len(q.Jobs)-maxQueued, 0)}
	v.Jobs = q.Jobs[:len(q.Jobs)-v.More]
	var ids []record.NodeID
	for _, j := range v.Jobs {
		ids = append(ids, j.Member)
		for _, d := range j.Devices {
			ids = append(ids, d.Node)
		}
	}
	v.Names = localnode.Names(r.Context(), cl, ids...)
	return v, err
}

func sendUsage(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	rows, err := new(ledgerview.UsageReader).Read(r.Context(), cl)
	if err != nil {
		return err
	}
	download(w, "usage.csv", "text/csv; charset=utf-8")
	return ledgerview.WriteUsageCSV(r.Context(), w, cl, rows)
}

// A usageView says who has used whose devices. Its charts cover the latest month with any use.
type usageView struct {
	Month             string
	ByMember, ByOwner []timeBar
	Rows              []ledgerview.Usage // the newest month first
	More              int
	Names             directory
}

type timeBar struct {
	Party   party
	Time    record.Millis
	Percent uint64
}

// teamUsage returns the usageView of the team's page.
func (d *Dashboard) teamUsage(r *http.Request, cl *client.Client) (any, error) {
	return d.usage.get(d, r, staleWait, func(ctx context.Context) (usageView, error) {
		d.reader.Progress = d.usage.progress
		rows, err := d.reader.Read(ctx, cl)
		if err != nil || len(rows) == 0 {
			return usageView{}, err
		}
		var ids []record.NodeID
		for _, u := range rows {
			ids = append(ids, u.Member, u.Owner)
		}
		slices.SortStableFunc(rows, func(x, y ledgerview.Usage) int { return cmp.Compare(y.Month, x.Month) })
		v := usageView{Month: rows[0].Month, Rows: rows, Names: localnode.Names(ctx, cl, ids...)}
		v.ByMember = v.timeBars(func(u ledgerview.Usage) record.NodeID { return u.Member })
		v.ByOwner = v.timeBars(func(u ledgerview.Usage) record.NodeID { return u.Owner })
		v.Rows = rows[:min(len(rows), pageRows)]
		v.More = len(rows) - len(v.Rows)
		return v, nil
	})
}

// timeBars sums up the month's device time by party, and returns the largest sums first. The function partyOf selects a
// row's party, such as its tenant or its owner.
func (v usageView) timeBars(partyOf func(ledgerview.Usage) record.NodeID) (bars []timeBar) {
	for _, u := range v.Rows {
		if u.Month != v.Month {
			break
		}
		i := slices.IndexFunc(bars, func(b timeBar) bool { return b.Party.ID == partyOf(u) })
		if i < 0 {
			i = len(bars)
			bars = append(bars, timeBar{Party: v.Names.Of(partyOf(u))})
		}
		bars[i].Time += u.Time
	}
	slices.SortStableFunc(bars, func(x, y timeBar) int { return cmp.Compare(y.Time, x.Time) })
	for i, b := range bars {
		bars[i].Percent = percent(uint64(b.Time), uint64(bars[0].Time))
	}
	return bars
}
