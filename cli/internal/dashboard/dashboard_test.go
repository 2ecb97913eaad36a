package dashboard

import (
	"bytes"
	"math"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

func TestPages(t *testing.T) {
	h := openHome(t, t.TempDir(), 300, 100)
	stranger := must(client.Dial(t.Context(), must(identity.New()), h.node.Mesh,
		client.Config{Addrs: map[record.NodeID]string{h.node.ID(): h.node.Addr().String()}}))
	defer stranger.Close()
	for range 2 {
		if _, err := stranger.Paths(t.Context(), h.node.ID()); !wire.Is(err, wire.Denied) {
			t.Fatal(err)
		}
	}
	var sensors history.Recorder
	sensors.Observe(policy.Policy{}, policy.SensorReading{At: record.At(time.Now()), Celsius: 71, Watts: 250},
		policy.DeviceState{}, 0)
	must(0,
		history.Append(filepath.Join(localnode.EmbeddedBase(h.Home), "leases", history.DirName), sensors.Take(true)[0]))
	h.settled("/auditor")
	h.ask("POST", "/auditor/check")
	for target, want := range map[string]string{
		"/provider":                   "Last 7 days</dt><dd>0.00003 cr",
		"/provider?floor=1":           "no hours are selected",
		"/provider#device":            "°C</span><b>71<",
		"/tenant":                     "Spent</dt><dd>0.00003 cr",
		"/tenant?label=<script>=1":    "&lt;script&gt;=1",
		"/tenant/jobs/j-aaaaaaaa":     "none of your jobs",
		"/auditor":                    "issued 100.000291 cr, and all accounts hold 100.000291 cr",
		"/auditor?before=100":         "?before=80",
		"/auditor?by=node&q=<script>": "invalid ID",
		"/auditor?by=index&q=7":       "Entry 7<",
		"/auditor/entries/300":        "adds entries 0 to 255",
		"/auditor/entries/x":          "invalid entry index",
		"/operator":                   stranger.ID().Short() + `</code><td data-label="Requests">2<`,
	} {
		if page := h.settled(target); !strings.Contains(page, want) || !strings.HasSuffix(page, "</html>") ||
			strings.Contains(page, "<script>") {
			t.Errorf("%s: want a whole page with %q:\n%s", target, want, page)
		}
	}
	if file := h.settled("/auditor/statement?as=csv"); !strings.Contains(file, "100.000261") ||
		strings.Contains(file, ",=") {
		t.Error(file)
	}
}

func TestEditingPriceKeepsWindows(t *testing.T) {
	d := New(localnode.User{Home: t.TempDir()}, Config{})
	must(0, os.WriteFile(d.policyFile(),
		[]byte("# mine\nzone: UTC\nwindows: [{days: [mon], from: '01:30', until: '02:00'}]\n"), 0o600))
	p := must(d.readDraft(url.Values{"floor": {"2"}, "h": {"1"}}))
	if p.changed.Floor != 2*record.Credit || p.changed.Windows[0].From != 90 ||
		!bytes.Contains(p.file, []byte("# mine")) {
		t.Errorf("%s", p.file)
	}
}

func TestCalendarSavesToPolicyOfRunningNode(t *testing.T) {
	h := newHome(t.TempDir())
	h.start(t, new(Refusals).Add)
	h.stop()
	d := New(h.User, Config{})
	path := filepath.Join(t.TempDir(), "other.yaml")
	lock := must(localnode.TakeNodeLock(localnode.EmbeddedBase(h.Home)))
	defer lock.Release()
	must(0, lock.Announce(localnode.Holder{Policy: path}))
	r := httptest.NewRequest("POST", "/provider/policy", nil)
	r.PostForm = url.Values{"floor": {"2"}, "h": {"1"}, "version": {shownVersion(d, "/provider")}}
	must(0, d.savePolicy(httptest.NewRecorder(), r))
	if p := must(policy.Parse(must(os.ReadFile(path)))); p.Floor != 2*record.Credit {
		t.Errorf("the node's floor is %v, want 2", p.Floor)
	}
	if got := New(h.User, Config{Policy: "flag.yaml"}).policyFile(); got != "flag.yaml" {
		t.Errorf("with --policy flag.yaml, the calendar edits %s", got)
	}
}

// shownVersion returns the version of the policy file that the calendar's form holds.
func shownVersion(d *Dashboard, target string) string {
	r := httptest.NewRequest("GET", target, nil)
	must(0, r.ParseForm())
	html := string(d.render(r, part{"calendar", once, d.calendar}))
	return regexp.MustCompile(`name="version" value="(\w+)"`).FindStringSubmatch(html)[1]
}

func TestCalendarKeepsFileThatHasChanged(t *testing.T) {
	d := New(localnode.User{Home: t.TempDir()}, Config{})
	save := func(version string) error {
		r := httptest.NewRequest("POST", "/provider/policy", nil)
		r.PostForm = url.Values{"floor": {"2"}, "zone": {"UTC"}, "h": {"1"}, "version": {version}}
		return d.savePolicy(httptest.NewRecorder(), r)
	}
	shown := shownVersion(d, "/provider")
	const edited = "zone: Europe/Berlin\n"
	must(0, os.WriteFile(d.policyFile(), []byte(edited), 0o600))
	afterEstimate := shownVersion(d, "/provider?floor=2&h=1&version="+shown)
	for _, version := range []string{shown, afterEstimate, ""} {
		err := save(version)
		if file := string(must(os.ReadFile(d.policyFile()))); err == nil || file != edited {
			t.Errorf("version %q: got %v, and the file holds %q", version, err, file)
		}
	}
	if err := save(shownVersion(d, "/provider")); err != nil {
		t.Errorf("after a reload: %v", err)
	}
}

func TestInternalLabelsAreHidden(t *testing.T) {
	for _, c := range []struct {
		all  map[string]string
		want string
	}{
		{map[string]string{"team": "vision", "scheduler-steps": "24"}, "team=vision"},
		{map[string]string{"serve": "tiny", catalogue.Label: "abc"}, ""},
		{map[string]string{"idlemesh.data": "abc", "idlemesh.data.size": "9"}, ""},
		{map[string]string{"serve": "lunch"}, "serve=lunch"},
	} {
		if got := strings.Join(labels(ownLabels(c.all)), " "); got != c.want {
			t.Errorf("%v: %q, want %q", c.all, got, c.want)
		}
	}
}

func FuzzCurves(f *testing.F) {
	f.Add("\ufeffstep,loss\r\n1,NaN\r\n2,3\r\n3,1e308\r\n4,-1\r\n")
	f.Add("a,b\n1,1\n2,1\n")
	f.Fuzz(func(t *testing.T, file string) {
		for _, c := range curvesOf(file) {
			if strings.Trim(c.Points, "0123456789.,- ") != "" {
				t.Error(c.Points)
			}
		}
	})
}

func TestLostKeeperIsShown(t *testing.T) {
	d := New(localnode.User{}, Config{})
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewQuorum(t, 3)
		d.conn.Store(&connection{client: m.FundedClient()})
		m.Keepers[0].Stop()
		time.Sleep(time.Minute)
		html := string(d.render(httptest.NewRequestWithContext(t.Context(), "GET", "/", nil),
			part{"keepers", once, d.online(keepers)}))
		for _, want := range []string{"leader", "follower", "unreachable"} {
			if strings.Count(html, want) != 1 {
				t.Errorf("want one keeper with %q: %s", want, html)
			}
		}
	})
}

func TestConcurrentDownloadsAreComplete(t *testing.T) {
	h := openHome(t, t.TempDir(), 300, 3)
	h.settled("/auditor")
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			if file := h.settled("/tenant/jobs.csv"); strings.Count(file, "\nj-") != 100 {
				t.Error(file)
			}
		})
	}
	wg.Wait()
}

func TestMetricsFromAProviderAreSanitized(t *testing.T) {
	curves := curvesOfSeries([]wire.Series{
		{Name: "once", Points: []wire.Point{{Step: 3, Value: 1}}},
		{Name: "empty"},
		{Name: "loss", Points: []wire.Point{
			{Step: 1, Value: 4}, {Step: 2, Value: math.NaN()}, {Step: 5, Value: 2}, {Step: 4, Value: 9},
		}},
	})
	var html strings.Builder
	must(0, New(localnode.User{}, Config{}).templates.ExecuteTemplate(&html, "metrics", curves))
	if len(curves) != 1 || curves[0].Last != 2 || !strings.Contains(html.String(), "loss from step 1 to step 5") {
		t.Errorf("%+v\n%s", curves, &html)
	}
}
