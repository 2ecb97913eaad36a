package accesstest

import (
	"context"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/dashboard"
	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/exchange/stripepay"
	"idlemesh/cli/internal/lender"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
)

// routeTable lists each HTTP route with its server and its credential.
const routeTable = "testdata/routes.list"

// A server is one of the product's HTTP servers, as a process of another user sees it.
type server struct {
	patterns []string
	// send returns the status of a request, and insufficient lists the headers that must not replace a credential.
	send         func(method, path string, header http.Header) int
	insufficient map[string][]http.Header
}

func checkRoutes(t *testing.T) {
	servers := map[string]server{
		"serve": modelServer(t), "dashboard": dashboardServer(t), "exchange": exchangeServer(), "lender": lenderServer(t),
	}
	refusals := map[string]int{"key": 401, "token": 401, "signature": 400, "secret-path": 404}
	listed := map[string][]string{}
	for line := range strings.Lines(string(orFatal(os.ReadFile(routeTable))(t))) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] == "#" {
			continue
		}
		credential, pattern := fields[1], strings.Join(fields[2:], " ")
		method, path, hasMethod := strings.Cut(pattern, " ")
		if !hasMethod {
			method, path = http.MethodGet, pattern+"unknown"
		}
		path = regexp.MustCompile(`\{[\w.]+\}`).ReplaceAllString(strings.TrimSuffix(path, "{$}"), "x")
		for name := range strings.SplitSeq(fields[0], ",") {
			listed[name] = append(listed[name], pattern)
			s := servers[name]
			for _, header := range append([]http.Header{{}}, s.insufficient[credential]...) {
				status := s.send(method, path, header)
				if credential == "none" && status == 401 || credential != "none" && status != refusals[credential] {
					t.Errorf("%s: %s with the header %v gives %d, but its credential is %s",
						name, pattern, header, status, credential)
				}
			}
		}
	}
	for name, s := range servers {
		for _, pattern := range s.patterns {
			if !slices.Contains(listed[name], pattern) {
				t.Errorf("%s: add %s to %s", name, pattern, routeTable)
			}
		}
		for _, pattern := range listed[name] {
			if !slices.Contains(s.patterns, pattern) {
				t.Errorf("%s has no route %s", name, pattern)
			}
		}
	}
}

// replyOf returns a handler's reply to a request on loopback whose socket does not belong to this user.
func replyOf(h http.Handler, method, path string, header http.Header) *http.Response {
	accepted := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 2}
	ctx := context.WithValue(context.Background(), http.LocalAddrContextKey, accepted)
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, nil)
	r.Header, r.RemoteAddr = header, "127.0.0.1:1"
	h.ServeHTTP(w, r)
	return w.Result()
}

func statusOf(h http.Handler) func(method, path string, header http.Header) int {
	return func(method, path string, header http.Header) int { return replyOf(h, method, path, header).StatusCode }
}

func bearer(secret string) http.Header { return http.Header{"Authorization": {"Bearer " + secret}} }

func emptyPool() *replica.Pool {
	return replica.New(func() []catalogue.Entry { return nil }, nil, replica.Config{})
}

func modelServer(t *testing.T) server {
	keys := apikey.In(t.TempDir())
	s := orFatal(web.Listen("0", web.Config{Keys: keys}))(t)
	t.Cleanup(func() { s.Close() })
	api := openai.API{Pool: emptyPool(), Meter: apikey.NewMeter(keys), Log: slog.Default()}
	api.Batches = orFatal(openai.OpenBatches(openai.BatchConfig{API: api, Dir: t.TempDir(), Keys: keys}))(t)
	api.Mount(s)
	return server{s.Patterns(), statusOf(s), map[string][]http.Header{"key": {bearer("none"), bearer("im-unknown")}}}
}

// dashboardServer returns the server of meshctl dashboard, which is also that of a node.
func dashboardServer(t *testing.T) server {
	keys := apikey.In(t.TempDir())
	s := orFatal(web.Listen("0", web.Config{Keys: keys, Token: "owner"}))(t)
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := dashboard.New(localnode.User{Home: t.TempDir()}, dashboard.Config{}).Run(stopped, s); err != nil {
		t.Fatal(err)
	}
	session := replyOf(s, http.MethodGet, "/?token=owner", http.Header{}).Cookies()[0]
	cookie := http.Header{"Cookie": {session.Name + "=" + session.Value}}
	return server{s.Patterns(), statusOf(s), map[string][]http.Header{
		"key":   {cookie},
		"token": {cookie, bearer(orFatal(keys.Add(apikey.Key{Name: "guest"}))(t)), bearer(orFatal(keys.EnsureLocal())(t))},
	}}
}

func exchangeServer() server {
	x := &exchange.Exchange{
		Provider: stripepay.New(stripepay.Config{WebhookSecret: "secret"}), Now: time.Now,
		Log: slog.New(slog.DiscardHandler),
	}
	return server{patterns: slices.Collect(maps.Keys(x.Routes())), send: statusOf(x.Handler())}
}

// lenderServer returns the server through which a home's commands share replicas. One check guards all of its paths.
func lenderServer(t *testing.T) server {
	dir := t.TempDir()
	t.Cleanup(lender.Start(dir, emptyPool(), slog.Default()))
	files := orFatal(filepath.Glob(filepath.Join(dir, "*.addr")))(t)
	holder, _ := localnode.FindHolder(strings.TrimSuffix(files[0], ".addr"))
	secret := orFatal(url.Parse(holder.Addr))(t)
	send := func(method, path string, _ http.Header) int {
		r := orFatal(http.NewRequestWithContext(t.Context(), method, "http://"+secret.Host+path, nil))(t)
		reply := orFatal(http.DefaultClient.Do(r))(t)
		defer reply.Body.Close()
		return reply.StatusCode
	}
	s := server{send: send}
	for _, path := range []string{"/1/borrow", "/1/stream"} {
		if send(http.MethodPost, secret.Path+path, nil) != http.StatusNotFound {
			s.patterns = append(s.patterns, "POST "+path)
		}
	}
	return s
}

// checkServersAreKnown fails if the product's Go or Python source starts a server that checkRoutes does not cover.
func checkServersAreKnown(t *testing.T) {
	want := []string{
		"cli/internal/cmd/ledgercmd/cmd_exchange.go", "cli/internal/exchange/http.go", "cli/internal/lender/lender.go",
		"cli/internal/serving/replica/lend.go", "cli/internal/serving/web/web.go",
	}
	starts := regexp.MustCompile(`http\.(Server\{|Serve\(|ListenAndServe|NewServeMux|Handle\(|HandleFunc\()|` +
		`(?m:^\s*(import|from) (socket|socketserver|http\.server)\b)|asyncio\.start_`)
	var got []string
	tree := os.DirFS("../../..")
	for _, top := range []string{"cli", "gpu", "ledger", "mesh", "sandbox"} {
		err := fs.WalkDir(tree, top, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.IsDir() && (strings.Contains(entry.Name(), "test") || strings.HasPrefix(entry.Name(), ".")):
				return fs.SkipDir
			case strings.HasSuffix(path, "_test.go") || filepath.Ext(path) != ".go" && filepath.Ext(path) != ".py":
				return nil
			}
			source, err := fs.ReadFile(tree, path)
			if starts.Match(source) {
				got = append(got, path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("these files start servers: %v; checkRoutes covers %v", got, want)
	}
}
