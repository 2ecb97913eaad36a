package web

import (
	"context"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"idlemesh/mesh/identity"
)

// Browsers send a host's cookies to all of its ports, but only for URLs below a cookie's path. A browser therefore sees
// the owner's pages below a random path, which no other server knows, and the session's cookie is limited to that path.
// Neither opens a page without the other, so an address in a screenshot or in the history is harmless too.

const sessionsPath = "/session/"

// A session is the owner's login in a browser. It ends with the process.
type session struct{ path, cookie string }

type rootInContext struct{}

// Token derives the owner's token from a home's key. It is valid for every server of that home.
func Token(key identity.Key) string {
	secret := key.Secret("http token")
	return hex.EncodeToString(secret[:16])
}

// OwnerURL returns a link to path that authenticates a browser for Owner routes.
func (s *Server) OwnerURL(path string) string {
	return s.URL() + path + "?token=" + url.QueryEscape(s.cfg.Token)
}

// SessionPath returns the prefix that a link to an Owner route needs in a browser. Only the owner may see it.
func (s *Server) SessionPath() string { return s.session.path }

// RootOf returns the session's path that was removed from the start of a request's path, or "" if it had none.
func RootOf(r *http.Request) string {
	root, _ := r.Context().Value(rootInContext{}).(string)
	return root
}

// route passes a request to its handler, without any session's path.
func (s *Server) route(w http.ResponseWriter, r *http.Request) {
	rest, inSession := strings.CutPrefix(r.URL.Path, sessionsPath)
	if !inSession {
		s.mux.ServeHTTP(w, r)
		return
	}
	id, _, _ := strings.Cut(rest, "/")
	root := sessionsPath + id
	http.StripPrefix(root, &s.mux).ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), rootInContext{}, root)))
}

func isSecret(text, secret string) bool {
	return text != "" && subtle.ConstantTimeCompare([]byte(text), []byte(secret)) == 1
}

func (s *Server) requireOwner(h http.HandlerFunc) http.HandlerFunc {
	name := fmt.Sprint("idlemesh-", s.addr.Port)
	inSession := func(r *http.Request) bool {
		cookie, err := r.Cookie(name)
		return err == nil && isSecret(cookie.Value, s.session.cookie) && isSecret(RootOf(r), s.session.path)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		switch q := r.URL.Query(); {
		case !sameOrigin(r):
			Refuse(w, r, &Error{Status: 403, Code: "foreign_origin", Message: "this page allows no other origin"})
		case r.Method == http.MethodGet && isSecret(q.Get("token"), s.cfg.Token):
			http.SetCookie(w, &http.Cookie{
				Name: name, Value: s.session.cookie, Path: s.session.path + "/", HttpOnly: true, Secure: r.TLS != nil,
				SameSite: http.SameSiteLaxMode,
			})
			q.Del("token")
			page := url.URL{Path: s.session.path + r.URL.Path, RawQuery: q.Encode()}
			http.Redirect(w, r, page.String(), http.StatusSeeOther)
		case isSecret(bearer(r), s.cfg.Token), inSession(r):
			h(w, r)
		default:
			Refuse(w, r, &Error{
				Status: 401, Code: "invalid_token",
				Message: "this page requires the owner's token; open the link that meshctl printed",
			})
		}
	}
}
