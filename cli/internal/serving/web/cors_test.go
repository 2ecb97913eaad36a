package web

import (
	"net/http/httptest"
	"testing"
)

func TestAllowedOrigins(t *testing.T) {
	const app = "http://localhost:5173"
	for name, tc := range map[string]struct {
		allowed, method, path, origin string
		want                          int
	}{
		"a preflight":            {app, "OPTIONS", "/metrics", app, 204},
		"a request":              {app, "GET", "/metrics", app, 200},
		"another origin":         {app, "OPTIONS", "/metrics", "http://localhost:5174", 403},
		"the owner's pages":      {app, "GET", "/own?token=t", app, 403},
		"any origin needs a key": {AnyOrigin, "GET", "/metrics", app, 401},
	} {
		s, err := Listen("0", Config{Token: "t", Origins: []string{tc.allowed}})
		if err != nil {
			t.Fatal(err)
		}
		s.Close()
		s.Handle("/own", Owner, File("text/plain", nil))
		w, r := httptest.NewRecorder(), httptest.NewRequest(tc.method, "http://localhost"+tc.path, nil)
		r.Header.Set("Origin", tc.origin)
		r.Header.Set("Access-Control-Request-Method", "POST")
		r.Header.Set("Access-Control-Request-Headers", "authorization")
		s.ServeHTTP(w, r)
		if h := w.Header(); w.Code != tc.want || (h.Get("Access-Control-Allow-Origin") == app) != (tc.origin == app) ||
			(h.Get("Access-Control-Allow-Headers") == "authorization") != (tc.want == 204) {
			t.Errorf("%s: %d %v", name, w.Code, h)
		}
	}
}

func TestParseOrigin(t *testing.T) {
	for text, want := range map[string]string{
		"HTTPS://App.example.org:443/": "https://app.example.org", "http://[::1]:80": "http://[::1]",
		"app://notes":    "app://notes",
		"localhost:5173": "", "http://a/path": "", "https://*.example.org": "", "null": "", "": "",
	} {
		if got, err := ParseOrigin(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}
