package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"html/template"
	"mime"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/invitation"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/books"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
)

// These are the intervals at which a page section is refreshed while the ledger is not growing.
const (
	once        = 0
	tick        = 2 * time.Second
	fastRefresh = 10 * time.Second
	slowRefresh = time.Minute
)

const (
	// staleWait is how long a page waits for a fresh total before it shows the previous one.
	staleWait = 50 * time.Millisecond
	// refreshBackoff limits the CPU load that open pages cause. A computation is repeated only after a pause of this
	// many times its own duration.
	refreshBackoff = 100
)

// A part is one section of a page. It is rendered by executing the template of the same name on the result of its
// load function.
type part struct {
	name  string
	every time.Duration
	load  func(*http.Request) (any, error)
}

// An onlineLoader is the load function of a part that needs a mesh client.
type onlineLoader = func(*http.Request, *client.Client) (any, error)

func (d *Dashboard) online(load onlineLoader) func(*http.Request) (any, error) {
	return func(r *http.Request) (any, error) {
		cl, err := d.client(r.Context())
		if err != nil {
			return nil, err
		}
		return load(r, cl)
	}
}

// errShownElsewhere leaves a section empty, because another section of its page shows the cause.
var errShownElsewhere = errors.New("shown elsewhere")

// render returns the HTML of a page section. If the section fails, its error is displayed instead, so the rest of the
// page still works.
func (d *Dashboard) render(r *http.Request, p part) template.HTML {
	var b strings.Builder
	v, err := p.load(r)
	if err == nil {
		err = d.templates.ExecuteTemplate(&b, p.name, v)
	}
	if err != nil && err != errShownElsewhere {
		b.Reset()
		_ = d.templates.ExecuteTemplate(&b, "problem", message(err))
	}
	return template.HTML(cmp.Or(b.String(), " ")) // The style sheet says that an empty section is still loading.
}

// A pageData is the data passed to a page's template.
type pageData struct {
	*http.Request
	Problem string
	Invite  *invitation.View // set on the page that shows a new invitation
	Payment *paymentView     // set on the page that follows a purchase or a withdrawal
	d       *Dashboard
	w       http.ResponseWriter
	parts   map[string]chan template.HTML
}

// Section returns the first element of the URL path.
func (v pageData) Section() string { return cmp.Or(strings.Split(v.URL.Path, "/")[1], "overview") }

// Tabs returns the pages that the navigation offers.
func (v pageData) Tabs() []string { return v.d.tabs(v.Section()) }

// Live reports whether the page has parts. The reply to a form has none, and cannot be requested again.
func (v pageData) Live() bool { return v.parts != nil }

// Part flushes the HTML written so far, then waits for the named page section to be rendered.
func (v pageData) Part(name string) template.HTML {
	_ = http.NewResponseController(v.w).Flush() // If this flush fails, so does the next write.
	if v.parts[name] == nil {                   // The home has joined another kind of mesh since the request began.
		return ""
	}
	return <-v.parts[name]
}

func live(r *http.Request) bool { return r.Header.Get("Accept") == "text/event-stream" }

// page returns a handler that serves the whole page, a single ?part=, or the stream of changes.
func (d *Dashboard) page(name string, parts ...part) http.HandlerFunc {
	parts = append(parts, part{"wallet", fastRefresh, d.wallet})
	return func(w http.ResponseWriter, r *http.Request) {
		parts := d.partsInUse(parts)
		// Call FormValue before rendering starts. The first call parses the form, which is not safe once the page's
		// sections read it concurrently.
		only := r.FormValue("part")
		if live(r) {
			d.follow(w, r, parts)
			return
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		if i := slices.IndexFunc(parts, func(p part) bool { return p.name == only }); i >= 0 {
			fmt.Fprint(w, d.render(r, parts[i]))
			return
		}
		v := pageData{Request: r, d: d, w: w, parts: map[string]chan template.HTML{}}
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, p := range parts {
			done := make(chan template.HTML, 1)
			v.parts[p.name] = done
			wg.Go(func() { done <- d.render(r, p) })
		}
		_ = d.templates.ExecuteTemplate(w, name, v) // Rendering fails only if the browser has disconnected.
	}
}

// The follow method streams page sections to the browser. When a section's HTML changes, it sends the section's name
// and then the new HTML.
func (d *Dashboard) follow(w http.ResponseWriter, r *http.Request, parts []part) {
	type made struct {
		html template.HTML
		at   time.Time
		took time.Duration
		size uint64
	}
	events, sent := web.NewEvents(w), make([]made, len(parts))
	for pause := tick / 4; events.KeepAlive() == nil && delay.Sleep(r.Context(), pause); pause = tick {
		size := d.ledgerSize(r.Context())
		for i, p := range parts {
			last, now := sent[i], time.Now()
			if age := now.Sub(last.at); p.every == once ||
				age < p.every && (size == last.size || age < refreshBackoff*last.took) {
				continue
			}
			html := d.render(r, p)
			sent[i] = made{html, now, time.Since(now), size}
			if html != last.html && events.Send("", p.name+"\n"+string(html)) != nil {
				return
			}
		}
	}
}

// ledgerSize returns the number of ledger entries, which is a cheap way to detect changes. It returns zero if no
// keeper responds.
func (d *Dashboard) ledgerSize(ctx context.Context) uint64 {
	ctx, cancel := context.WithTimeout(ctx, tick)
	defer cancel()
	cl, err := d.client(ctx)
	if err != nil {
		return 0
	}
	head, _ := cl.Head(ctx)
	return head.Size
}

// action adapts a form or download handler, and turns its error into a response.
func (d *Dashboard) action(do func(http.ResponseWriter, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := do(w, r)
		if err == nil {
			return
		}
		if w.Header().Get("Content-Disposition") != "" {
			panic(http.ErrAbortHandler) // Aborting keeps a truncated download from appearing complete.
		}
		byExit := map[int]int{1: http.StatusServiceUnavailable, 4: http.StatusForbidden, 5: http.StatusNotFound}
		code := cmp.Or(byExit[term.Status(err)], http.StatusBadRequest)
		if !strings.HasPrefix(r.Header.Get("Accept"), "text/html") {
			http.Error(w, message(err), code)
			return
		}
		w.WriteHeader(code)
		_ = d.templates.ExecuteTemplate(w, "failure", pageData{Request: r, d: d, Problem: message(err)})
	}
}

func (d *Dashboard) withClient(do func(http.ResponseWriter, *http.Request, *client.Client) error) http.HandlerFunc {
	return d.action(func(w http.ResponseWriter, r *http.Request) error {
		cl, err := d.client(r.Context())
		if err != nil {
			return err
		}
		return do(w, r, cl)
	})
}

// redirect sends the browser to another page if err is nil, and returns err.
func redirect(w http.ResponseWriter, r *http.Request, to string, err error) error {
	if err == nil {
		http.Redirect(w, r, web.RootOf(r)+to, http.StatusSeeOther)
	}
	return err
}

// The download helper marks the response as an attachment. If a browser displays the file anyway, the headers prevent
// the file from running scripts or accessing the dashboard's origin.
func download(w http.ResponseWriter, name, mediaType string) {
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	w.Header().Set("Content-Security-Policy", "sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src data:")
}

// message formats an error as the command line does.
func message(err error) string {
	var b strings.Builder
	term.Terminal{Err: &b}.PrintError(err)
	return strings.TrimSpace(strings.TrimPrefix(b.String(), "meshctl: "))
}

// parseTemplates returns the pages. They leave money out in a team, and start each link with the session's path.
func (d *Dashboard) parseTemplates() *template.Template {
	return template.Must(template.New("").Funcs(template.FuncMap{
		"credits": humanize.Credits, "signed": books.Credits, "span": humanize.Span, "size": humanize.Size,
		"device": term.Device, "duty": term.Duty, "share": term.Reliability, "percent": percent,
		"state": term.JobState, "nonce": rand.Text, "words": strings.Fields, "modules": formModules,
		"base64": base64.StdEncoding.EncodeToString, "kinds": entryKinds, "ownLabels": ownLabels,
		"rate": exchange.Rate, "number": formatNumber, "splitPrefix": splitPrefix.String, "deviceName": deviceName,
		"work": humanize.Work, "taskState": term.TaskState,
		"age":    func(t record.Millis) string { return term.Stamp(t).Age() },
		"priced": func() bool { return !d.inTeam.Load() },
		"root":   func() string { return d.root },
		"title":  func(s string) string { return strings.ToUpper(s[:1]) + s[1:] },
		"when":   func(t record.Millis) string { return t.Time().Local().Format("2 Jan 15:04:05") },
	}).ParseFS(files, "templates/*.html"))
}

// deviceName returns the name that tells a device from the node's others. A node that has chosen its only device itself
// calls that one "auto", which says nothing.
func deviceName(name string) string {
	if name == "auto" {
		return ""
	}
	return name
}
