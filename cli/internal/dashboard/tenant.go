package dashboard

import (
	"cmp"
	"context"
	"encoding/csv"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/wire"
)

// pageRows is the initial number of jobs or entries on a page.
const pageRows = 20

type jobView struct {
	wire.JobInfo
	Wait *explain.Job
}

// Cap returns the job's budget, including top-ups.
func (j jobView) Cap() record.Amount { return j.Terms.MaxTotal + j.Added }

// Left returns the unspent part of the budget.
func (j jobView) Left() record.Amount { return j.Cap() - min(j.Spent, j.Cap()) }

type jobsView struct {
	Jobs  []jobView
	Label string
	More  uint32
}

func jobs(r *http.Request, cl *client.Client) (any, error) {
	n, _ := jobspec.Count(r.FormValue("n"))
	v, q := jobsView{Label: r.FormValue("label")}, wire.JobsRequest{Limit: min(max(n, pageRows), 100_000)}
	if key, value, ok := strings.Cut(v.Label, "="); ok {
		jobspec.Put(&q.Labels, key, value)
	}
	list, err := collect(cl.Jobs(r.Context(), q), int(q.Limit))
	for _, info := range list {
		j := jobView{JobInfo: info}
		// Explain why the job has not run, if it is still waiting or failed before spending anything.
		if j.Waiting > 0 || j.Err != nil && j.Spent == 0 {
			// An error is ignored here, because the job's detail page reports it.
			if why, err := explain.OfJob(r.Context(), cl, j.Job); err == nil {
				why.Events, j.Wait = newest(why.Events, 1), &why
			}
		}
		v.Jobs = append(v.Jobs, j)
	}
	if len(list) == int(q.Limit) {
		v.More = 5 * q.Limit
	}
	return v, err
}

func funds(r *http.Request, cl *client.Client) (any, error) { return cl.Balance(r.Context(), cl.ID()) }

type costsView struct {
	Jobs        int
	Spent, Held record.Amount
	Labels      []bar
}

// ownLabels returns a job's labels without those that meshctl and the Python package keep for themselves.
func ownLabels(all map[string]string) map[string]string {
	if all["serve"] != "" && all[catalogue.Label] != "" || all["idlemesh.data"] != "" {
		return nil // The user cannot label these jobs.
	}
	own := maps.Clone(all)
	delete(own, "scheduler-steps")
	delete(own, "idlemesh.journal")
	return own
}

func labels(all map[string]string) (list []string) {
	for _, k := range slices.Sorted(maps.Keys(all)) {
		list = append(list, k+"="+all[k])
	}
	return list
}

func (d *Dashboard) costsByLabel(r *http.Request, cl *client.Client) (any, error) {
	return d.costs.get(d, r, staleWait, func(ctx context.Context) (v costsView, _ error) {
		since, spent := daysAgo(30), map[string]record.Amount{}
		for j, err := range cl.Jobs(ctx, wire.JobsRequest{Limit: math.MaxUint32}) {
			if err != nil {
				return v, err
			}
			if j.Created < since {
				break
			}
			v.Jobs, v.Spent = v.Jobs+1, v.Spent+j.Spent
			if j.Ended == 0 {
				v.Held += jobView{JobInfo: j}.Left()
			}
			own := labels(ownLabels(j.Labels))
			for _, label := range own {
				spent[label] += j.Spent
			}
			if len(own) == 0 {
				spent["no label"] += j.Spent
			}
		}
		for name, amount := range spent {
			v.Labels = append(v.Labels, bar{Name: name, Amount: amount})
		}
		slices.SortFunc(v.Labels, func(a, b bar) int {
			return cmp.Or(cmp.Compare(b.Amount, a.Amount), cmp.Compare(a.Name, b.Name))
		})
		v.Labels = scaled(v.Labels[:min(len(v.Labels), pageRows)])
		return v, nil
	})
}

func sendJobs(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	download(w, "jobs.csv", "text/csv; charset=utf-8")
	out := csv.NewWriter(w)
	out.Write([]string{"job", "created", "name", "labels", "state", "spent", "cap"})
	for j, err := range cl.Jobs(r.Context(), wire.JobsRequest{Limit: math.MaxUint32}) {
		if err != nil {
			return err
		}
		out.Write([]string{j.Job.JobID(), term.Stamp(j.Created).String(), term.CSVCell(j.Name),
			term.CSVCell(strings.Join(labels(ownLabels(j.Labels)), " ")),
			term.JobState(j), j.Spent.String(), jobView{JobInfo: j}.Cap().String()})
	}
	out.Flush()
	return out.Error()
}
