package dashboard

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/earnings"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/provider/policy"
)

// A draft holds the saved policy and the policy that the calendar form would produce.
type draft struct {
	saved, changed policy.Policy
	file           []byte
	path           string
	version        string // identifies the file and its saved content
}

// policyFile returns the file that the calendar edits. It can change, because the node may start after the dashboard.
func (d *Dashboard) policyFile() string {
	var ofNode string
	if _, base, err := localnode.OwnMesh(d.user.Home); err == nil {
		if h, ok := localnode.FindHolder(base); ok {
			ofNode = h.Policy
		}
	}
	return cmp.Or(d.cfg.Policy, ofNode, localnode.PolicyFile(d.user.Home))
}

// readDraft applies the submitted form to the saved policy. It changes only the fields that the user edited. The form
// has a resolution of one hour, so rewriting unedited time windows would round them.
func (d *Dashboard) readDraft(form url.Values) (v draft, err error) {
	v.path = d.policyFile()
	if v.file, err = term.ReadFileLimit(v.path, localnode.MaxSmall); err == nil ||
		errors.Is(err, fs.ErrNotExist) {
		v.saved, err = policy.Parse(v.file)
	}
	if err != nil {
		return v, term.Usage("fix the file in an editor", "%s: %v", v.path, err)
	}
	v.changed, v.version = v.saved, fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q%s", v.path, v.file)))
	if !form.Has("floor") {
		return v, nil
	}
	week := weekOf(form)
	if week == (policy.Week{}) {
		return v, term.Usage("", "no hours are selected; to take no tasks, pause the node instead")
	}
	change := policy.Change{Floor: strings.TrimSpace(form.Get("floor")), Zone: strings.TrimSpace(form.Get("zone"))}
	if week != v.saved.Week() {
		change.Hours = week.Hours()
	}
	if v.file, err = policy.Amend(v.file, change); err != nil {
		return v, term.Usage("", "%v", err)
	}
	v.changed, err = policy.Parse(v.file)
	return v, err
}

func weekOf(form url.Values) (week policy.Week) {
	for h := range week {
		week[h] = slices.Contains(form["h"], strconv.Itoa(h))
	}
	return week
}

type calendarView struct {
	policy.Policy
	Config Config
	Hours  []hourView
	// Version identifies the file on which the form's values are based.
	Version string
	// Saved is set after the form was saved, and Overridden if the node's --floor differs from the file's.
	Saved, Overridden bool
	// Rejected holds the form's values if they are invalid, so that the user can correct them.
	Rejected url.Values
}

type hourView struct {
	Day  time.Weekday
	Hour int
	Sold bool
}

func (d *Dashboard) calendar(r *http.Request) (any, error) {
	p, err := d.readDraft(r.Form)
	// An estimate without scripts shows the earlier form again.
	version := cmp.Or(r.FormValue("version"), p.version)
	var rejected url.Values
	if err != nil { // The estimate, which follows the fields, shows the error.
		rejected = r.Form
		p, err = d.readDraft(nil)
	}
	v := calendarView{Policy: p.changed, Config: d.cfg, Version: version, Saved: r.FormValue("saved") != ""}
	week := v.Week()
	if rejected.Has("floor") {
		v.Rejected, week = rejected, weekOf(rejected)
	}
	v.Config.Policy = p.path
	if _, base, err := localnode.OwnMesh(d.user.Home); err == nil {
		h, _ := localnode.FindHolder(base)
		v.Config.Floor = cmp.Or(v.Config.Floor, h.Floor)
	}
	if flag, err := record.ParseAmount(v.Config.Floor); err == nil && (flag != v.Floor || v.DefaultFloor) {
		v.Overridden = true
	}
	for h, sold := range week {
		v.Hours = append(v.Hours, hourView{time.Weekday((h/24 + 1) % 7), h % 24, sold})
	}
	return v, err
}

// estimate replays last week's auctions with the saved policy and with the edited one.
func (d *Dashboard) estimate(r *http.Request, cl *client.Client) (any, error) {
	p, err := d.readDraft(r.Form)
	if err != nil || !r.Form.Has("floor") || cl.IsTeam() {
		return nil, err
	}
	id, err := d.nodeID()
	if err != nil {
		return nil, err
	}
	offer, err := d.offer(r.Context())
	if err != nil {
		return nil, err
	}
	timeout := staleWait
	if had, err := d.market.peek(); had.Value == nil || err != nil {
		timeout = time.Hour
	}
	market, err := d.recentSales(r, cl, timeout)
	if err != nil || market.Value == nil {
		return nil, err
	}
	tenants, err := ledgerview.TenantKeys(r.Context(), cl, p.saved.Tenants, *market.Value)
	if err != nil {
		return nil, err
	}
	paid := func(p policy.Policy) record.Amount {
		p.Tenants = tenants
		seller := earnings.Seller{Node: id, Device: offer.Device, Policy: p}
		return seller.Estimate(*market.Value, cl.Mesh().Value.Params, time.Now(), days).Total.Paid
	}
	return scaled([]bar{
		{Name: "As saved", Amount: paid(p.saved)}, {Name: "With this change", Amount: paid(p.changed)},
	}), nil
}

func (d *Dashboard) savePolicy(w http.ResponseWriter, r *http.Request) error {
	if r.ParseForm() != nil || !r.PostForm.Has("floor") {
		return term.Usage("", "invalid calendar form; reload the page and try again")
	}
	d.saving.Lock()
	defer d.saving.Unlock()
	p, err := d.readDraft(r.PostForm)
	if err != nil && strings.HasPrefix(r.Header.Get("Accept"), "text/html") { // The page shows the form with its error.
		return redirect(w, r, "/provider?"+r.PostForm.Encode()+"#hours", nil)
	}
	if err != nil {
		return err
	}
	if r.PostForm.Get("version") != p.version {
		return term.Usage("reload the provider page, and make your change again",
			"%s has changed since this page was shown, so nothing was saved", p.path)
	}
	// If the policy is a symbolic link, its target is replaced and the link is kept.
	target, _ := filepath.EvalSymlinks(p.path)
	return redirect(w, r, "/provider?saved=1#hours", atomicfile.WriteFile(cmp.Or(target, p.path), p.file))
}
