package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"idlemesh/cli/internal/serving/apikey"
)

func TestAccess(t *testing.T) {
	keys := apikey.In(t.TempDir())
	good, _ := keys.Add(apikey.Key{Name: "good"})
	old, _ := keys.Add(apikey.Key{Name: "old", Expires: time.Unix(1, 0)})
	gone, _ := keys.Add(apikey.Key{Name: "gone"})
	keys.Remove("gone")
	local, _ := keys.EnsureLocal()
	named := []string{"mesh.test"}
	for name, tc := range map[string]struct {
		hosts                   []string
		path, host, origin, key string
		want                    int
		isOtherUser             bool
	}{
		"loopback":             {want: 200},
		"a placeholder key":    {key: "none", want: 200},
		"a revoked key":        {key: gone, want: 401},
		"another user":         {isOtherUser: true, key: "none", want: 401},
		"another user's key":   {isOtherUser: true, key: good, want: 200},
		"the local key":        {isOtherUser: true, key: local, want: 200},
		"named, the local key": {hosts: named, key: local, want: 401},
		"a foreign host":       {host: "mesh.test", want: 403},
		"own origin":           {origin: "http://localhost", want: 200},
		"another port":         {origin: "http://localhost:81", want: 403},
		"a hidden origin":      {origin: "null", want: 403},
		"named, no key":        {hosts: named, want: 401},
		"named, expired":       {hosts: named, key: old, want: 401},
		"named, with a key":    {hosts: named, host: "Mesh.test:80", key: good, want: 200},
		"named, health":        {hosts: named, path: "/healthz", want: 200},
		"not ready":            {path: "/readyz", want: 503},
		"no token":             {path: "/own", want: 401},
		"a key for the token":  {path: "/own", key: good, want: 401},
		"the token":            {path: "/own", key: "t", want: 200},
		"the link":             {path: "/own?token=t", want: 303},
	} {
		s, err := Listen("0", Config{Keys: keys, Token: "t", Hosts: tc.hosts, Ready: func(context.Context) error {
			return errors.New("no")
		}})
		if err != nil {
			t.Fatal(err)
		}
		s.Close()
		s.Handle("/own", Owner, File("text/plain", nil))
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", cmp.Or(tc.path, "/metrics"), nil)
		if tc.isOtherUser { // No socket of this user has the request's ends.
			r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, s.addr))
			r.RemoteAddr = "127.0.0.1:1"
		}
		r.Host = cmp.Or(tc.host, "localhost")
		r.Header.Set("Origin", tc.origin)
		r.Header.Set("Authorization", "Bearer "+tc.key)
		s.ServeHTTP(w, r)
		if w.Code != tc.want || w.Header().Get("Content-Security-Policy") == "" {
			t.Errorf("%s: %d %s, want %d", name, w.Code, w.Body, tc.want)
		}
		for _, cookie := range w.Result().Cookies() {
			w, r = httptest.NewRecorder(), httptest.NewRequest("GET",
				"http://localhost"+w.Header().Get("Location"), nil)
			r.AddCookie(cookie)
			s.ServeHTTP(w, r)
			if w.Code != 200 {
				t.Errorf("%s: with its cookie: %d", name, w.Code)
			}
		}
	}
}

func TestTextStaysOneEvent(t *testing.T) {
	w := httptest.NewRecorder()
	NewEvents(w).Send("log", "a\r\revent: b")
	if want := "event: log\ndata: a\ndata: \ndata: event: b\n\n"; w.Body.String() != want {
		t.Errorf("sent %q, want %q", w.Body, want)
	}
}
