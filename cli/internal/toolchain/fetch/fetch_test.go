package fetch

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestGet(t *testing.T) {
	mux := http.NewServeMux()
	secure, plain := httptest.NewTLSServer(mux), httptest.NewServer(mux)
	defer secure.Close()
	defer plain.Close()
	mux.HandleFunc("/m", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "content") })
	mux.HandleFunc("/large", func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 1<<20)) })
	mux.HandleFunc("/cut", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "5") })
	mux.Handle("/down", http.RedirectHandler(plain.URL+"/m", http.StatusFound))
	mux.Handle("/loop", http.RedirectHandler("/loop", http.StatusFound))
	sum := fmt.Sprintf("#sha256=%x", sha256.Sum256([]byte("content")))
	for _, tc := range []struct{ url, want string }{
		{secure.URL + "/m", "content"},
		{secure.URL + "/m" + sum, "content"},
		{secure.URL + "/down" + sum, "content"},
		{plain.URL + "/m" + sum, "content"},
		{plain.URL + "/m", "use https"},
		{secure.URL + "/down", "use https"},
		{secure.URL + "/m#sha256=" + strings.Repeat("0", 64), "the file's SHA-256 is " + sum[8:]},
		{secure.URL + "/m#sha256=", "64 hexadecimal"},
		{secure.URL + "/m#md5=00", "64 hexadecimal"},
		{secure.URL + "/large", "more than 7 bytes"},
		{secure.URL + "/cut", "unexpected EOF"},
		{secure.URL + "/none", "file not found"},
		{secure.URL + "/loop?token=secret", "redirects"},
	} {
		var got []byte
		s, err := Parse(tc.url)
		if err == nil {
			s.transport = secure.Client().Transport
			got, err = s.Get(t.Context(), 7, func(_, _ uint64) {})
		}
		if said := fmt.Sprint(string(got), err); !strings.Contains(said, tc.want) || strings.Contains(said, "secret") {
			t.Errorf("%s: %q, %v; want %q", tc.url, got, err, tc.want)
		}
	}
}
