package hub

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/blob/hub/hubtest"
	"idlemesh/mesh/wire"
)

const mib = 1 << 20

// read checks some ranges, each an offset and a length, until one fails.
func read(t *testing.T, c Client, h *hubtest.Hub, ranges ...[2]int64) error {
	t.Helper()
	r := c.Open(h.File, int64(len(h.Content)), time.Minute)
	defer r.Close()
	for _, x := range ranges {
		got, err := io.ReadAll(r.Range(t.Context(), x[0], x[1]))
		if err != nil {
			return err
		}
		if !bytes.Equal(got, h.Content[x[0]:][:x[1]]) {
			t.Errorf("range %v has other bytes", x)
		}
	}
	return nil
}

func TestDownloadOverLoopbackOutlastsAStallAndARateLimit(t *testing.T) {
	h := hubtest.New(3 * mib)
	server := httptest.NewServer(h)
	defer server.Close()
	h.Fail(hubtest.Status(http.StatusTooManyRequests), h.StallAfter(2*mib))
	if err := read(t, Client{URL: server.URL, Stall: time.Second}, h, [2]int64{5, 3*mib - 5}); err != nil {
		t.Error(err)
	}
}

func TestReader(t *testing.T) {
	file := hubtest.New(4 * mib)
	always := func(f http.HandlerFunc) []http.HandlerFunc { return slices.Repeat([]http.HandlerFunc{f}, 20) }
	whole := func(w http.ResponseWriter, _ *http.Request) { w.Write(file.Content) }
	short := func(w http.ResponseWriter, _ *http.Request) { w.Write(file.Content[:2*mib]) }
	trickle := func(w http.ResponseWriter, r *http.Request) {
		for i := 0; r.Context().Err() == nil; i++ {
			w.Write(file.Content[i : i+1])
			time.Sleep(time.Second)
		}
	}
	for name, c := range map[string]struct {
		faults   []http.HandlerFunc
		requests int
		failure  string
	}{
		"only a large gap needs a request": {nil, 2, ""},
		"ranges are ignored":               {always(whole), 1, ""},
		"server error":                     {always(hubtest.Status(503))[:2], 4, ""},
		"lasting server error":             {always(hubtest.Status(503)), maxAttempts, "503"},
		"short file":                       {always(short), maxAttempts, "connection"},
		"trickle":                          {always(trickle), maxAttempts, "stalled"},
		"wrong range":                      {always(hubtest.Status(206, "Content-Range", "bytes 0-9/10")), 1, "range"},
		"redirect loop":                    {always(hubtest.Status(302, "Location", "/")), maxRedirects + 1, "too often"},
		"downgrade":                        {always(hubtest.Status(302, "Location", "http://hub.invalid/cdn")), 1, "HTTP"},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := &hubtest.Hub{File: file.File, Content: file.Content}
			h.Fail(c.faults...)
			err := read(t, Client{URL: hubtest.URL, Transport: h}, h, [][2]int64{{8, 99}, {150, 99}, {3 * mib, mib}}...)
			if (err == nil) != (c.failure == "") || err != nil && !strings.Contains(err.Error(), c.failure) ||
				h.Requests() != c.requests {
				t.Errorf("%s: %d requests, %v", name, h.Requests(), err)
			}
			time.Sleep(time.Minute) // The trickle ends.
		})
	}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func FuzzRequestsStayWithinACommit(f *testing.F) {
	commit := strings.Repeat("a", 40)
	for _, s := range []string{"gpt2", "o/r", "..", "a/../../b", "/x", "@x", "a?b", "a#b", "a/%2e%2e", `a\b`, "a\n"} {
		f.Add(s, commit, "f")
		f.Add("o/r", s, "f")
		f.Add("o/r", commit, s)
	}
	f.Fuzz(func(t *testing.T, repository, commit, name string) {
		check := transportFunc(func(r *http.Request) (*http.Response, error) {
			u := r.URL
			if u.Host != "hub.invalid" || u.RawQuery+u.Fragment != "" || path.Clean(u.Path) != u.Path ||
				strings.ContainsAny(u.Path, `%\`) || len(commit) != 40 {
				t.Errorf("requested %v", u)
			}
			return nil, errors.ErrUnsupported
		})
		file := wire.HubFile{Repository: repository, Commit: commit, Path: name}
		_ = Client{URL: hubtest.URL, Transport: check}.Probe(t.Context(), file)
	})
}
