package dashboard

import (
	"net/http"
	"path/filepath"

	"idlemesh/cli/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/serving/catalogue"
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

type catalogueView struct {
	Models     []*catalogue.Entry
	Playground string
	Invalid    error
}

func (d *Dashboard) catalogue(*http.Request) (any, error) {
	entries, invalid := catalogue.Catalogue{Home: d.user.Home, Key: d.user.Key}.List()
	v := catalogueView{Playground: d.playground(), Invalid: invalid}
	for i := range entries {
		v.Models = append(v.Models, &entries[i])
	}
	return v, nil
}

type publishedView struct {
	Models  []*catalogue.Entry
	Names   directory
	Skipped int
}

func published(r *http.Request, cl *client.Client) (any, error) {
	var v publishedView
	all, err := catalogue.ListPublished(r.Context(), cl, func(error) { v.Skipped++ })
	for i := range all {
		v.Models = append(v.Models, &all[i].Entry)
	}
	v.Names = lookUp(r.Context(), cl, all, func(p catalogue.Published) record.NodeID { return p.Entry.Origin.Publisher })
	return v, err
}
