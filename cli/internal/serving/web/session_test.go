package web

import (
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"testing"
)

func TestSessionStaysWithItsServer(t *testing.T) {
	s, err := Listen("0", Config{Token: "t"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.Handle("/own", Owner, File("text/plain", nil))
	get := func(path string, cookies ...*http.Cookie) *http.Response {
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", s.URL()+path, nil)
		for _, cookie := range cookies {
			r.AddCookie(cookie)
		}
		s.ServeHTTP(w, r)
		return w.Result()
	}
	login := get("/own?token=t")
	page, cookies := login.Header.Get("Location"), login.Cookies()
	for name, tc := range map[string]struct {
		reply *http.Response
		want  int
	}{
		"the path and the cookie": {get(page, cookies...), 200},
		"only the path":           {get(page), 401},
		"only the cookie":         {get("/own", cookies...), 401},
		"another session's path":  {get(sessionsPath+"earlier/own", cookies...), 401},
	} {
		if tc.reply.StatusCode != tc.want {
			t.Errorf("%s: %s, want %d", name, tc.reply.Status, tc.want)
		}
	}

	browser, _ := cookiejar.New(nil)
	browser.SetCookies(&url.URL{Scheme: "http", Host: s.addr.String(), Path: "/own"}, cookies)
	for path, want := range map[string]int{"/": 0, "/own": 0, sessionsPath: 0, page: 1} {
		if sent := browser.Cookies(&url.URL{Scheme: "http", Host: "127.0.0.1:81", Path: path}); len(sent) != want {
			t.Errorf("a browser sends %d cookies to %s, want %d", len(sent), path, want)
		}
	}
}
