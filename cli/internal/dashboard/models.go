package dashboard

import (
	"context"
	"io"
	"net/http"
	"path/filepath"
	"slices"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// playground returns the address of this home's meshctl serve, or "" if none runs.
func (d *Dashboard) playground() string {
	base := filepath.Join(d.user.Home, "serve")
	if h, found := localnode.FindHolder(base); found && localnode.IsLocked(base) {
		return h.Addr
	}
	return ""
}

func (d *Dashboard) server(*http.Request) (any, error) { return d.playground(), nil }

type modelView struct {
	*catalogue.Entry
	Price   string // of a million tokens; empty if it is unknown
	Loaded  bool   // a replica serves under this name
	Stopped bool
}

func price(ctx context.Context, cl *client.Client, e *catalogue.Entry, rate record.Amount) string {
	return pricing.FormatPerMillion(pricing.PerMillionTokens(ctx, cl, client.Request{}, e, rate))
}

type catalogueView struct {
	Models     []modelView
	Playground string
	Invalid    error
}

func (d *Dashboard) models() catalogue.Catalogue {
	return catalogue.Catalogue{Home: d.user.Home, Key: d.user.Key}
}

// The catalogue method lists the models even while the mesh is down, but then without prices and replicas.
func (d *Dashboard) catalogue(r *http.Request) (any, error) {
	entries, invalid := d.models().List()
	v := catalogueView{Playground: d.playground(), Invalid: invalid}
	ctx, cancel := context.WithTimeout(r.Context(), fastRefresh)
	defer cancel()
	cl, offline := d.client(ctx)
	for _, e := range entries {
		m := modelView{Entry: &e, Stopped: d.models().Stopped(e.Name)}
		if offline == nil {
			if stats, err := d.models().StatsOf(ctx, cl, &e); err == nil {
				m.Price = price(ctx, cl, &e, stats.Rate)
				m.Loaded = slices.ContainsFunc(stats.Warm, func(p catalogue.Placement) bool { return p.Model == e.Name })
			}
		}
		v.Models = append(v.Models, m)
	}
	return v, nil
}

type publishedView struct {
	Models  []modelView
	Names   directory
	Skipped int
}

func published(r *http.Request, cl *client.Client) (any, error) {
	var v publishedView
	all, err := catalogue.ListPublished(r.Context(), cl, func(error) { v.Skipped++ })
	for _, p := range all {
		own, _ := p.Entry.Stats(r.Context(), cl) // Without a running replica's rate, the price is that of a new one.
		v.Models = append(v.Models, modelView{Entry: &p.Entry, Price: price(r.Context(), cl, &p.Entry, own.Rate)})
	}
	v.Names = lookUp(r.Context(), cl, all, func(p catalogue.Published) record.NodeID { return p.Entry.Origin.Publisher })
	return v, err
}

func (d *Dashboard) setServing(w http.ResponseWriter, r *http.Request) error {
	err := d.models().SetStopped(formValue(r, "name"), formValue(r, "action") == "stop")
	if err == catalogue.ErrNotFound {
		err = &term.Refusal{Status: 5, Text: err.Error()}
	}
	return redirect(w, r, "/models", err)
}

// An addition is in progress unless it has a problem.
type addition struct{ Source, Problem string }

func (d *Dashboard) lastAddition(*http.Request) (any, error) { return d.addition.Load(), nil }

// addModel adds a published model at once, and downloads one from the hub in the background. Like the form for jobs, it
// cannot refer to files on this machine.
func (d *Dashboard) addModel(w http.ResponseWriter, r *http.Request) error {
	if name := formValue(r, "published"); name != "" {
		return redirect(w, r, "/models", d.command(r.Context(), io.Discard, "models", "use", "--", name))
	}
	source := formValue(r, "source")
	if !catalogue.OnHub(source) {
		source = "hf:" + source
	}
	if !catalogue.OnHub(source) {
		return term.Usage("meshctl models add FILE, for a file on this machine", "give the model as OWNER/REPOSITORY")
	}
	last := d.addition.Load()
	if last != nil && last.Problem == "" || !d.addition.CompareAndSwap(last, &addition{Source: source}) {
		return term.Usage("wait until it is listed", "a model is still being added")
	}
	add := func(ctx context.Context) {
		var failed *addition
		if err := d.command(ctx, io.Discard, "models", "add", "--", source); err != nil {
			failed = &addition{source, message(err)}
		}
		d.addition.Store(failed)
	}
	select {
	case d.work <- add:
	case <-r.Context().Done():
		d.addition.Store(nil)
	}
	return redirect(w, r, "/models", nil)
}
