package web

import (
	"context"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"idlemesh/mesh/identity"

	"idlemesh/mesh/serving/apikey"
)

// Access says who may use a route.
type Access int

const (
	// Owner routes want the token, on loopback too: as a bearer, or in the cookie that ?token= sets.
	Owner Access = iota
	// Keyed routes want an API key where the server NeedsKeys.
	Keyed
	// Public routes show nothing of anybody's.
	Public
)

const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// NeedsKeys reports whether other machines may reach the server.
func (s *Server) NeedsKeys() bool { return !s.addr.IP.IsLoopback() || len(s.cfg.Hosts) > 0 }

// OwnerURL is a link to path that lets a browser into Owner routes.
func (s *Server) OwnerURL(path string) string {
	return s.URL() + path + "?token=" + url.QueryEscape(s.cfg.Token)
}

// ServeHTTP refuses what another site makes a browser ask, and routes the rest.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	switch {
	case !s.answersTo((&url.URL{Host: r.Host}).Hostname()):
		Refuse(w, r, &Error{Status: 403, Code: "foreign_host", Message: fmt.Sprintf("this server does not answer to the name %.80q: start it with --http-host NAME", r.Host)})
	case !sameOrigin(r):
		Refuse(w, r, &Error{Status: 403, Code: "foreign_origin", Message: "pages of other sites may not use this server"})
	default:
		s.mux.ServeHTTP(w, r)
	}
}

// answersTo keeps out names that a stranger's DNS points here. Nobody can do that to an address.
func (s *Server) answersTo(host string) bool {
	if ip := net.ParseIP(host); ip != nil {
		return ip.IsLoopback() || s.NeedsKeys()
	}
	is := func(name string) bool { return strings.EqualFold(name, strings.TrimSuffix(host, ".")) }
	return is("localhost") || slices.ContainsFunc(s.cfg.Hosts, is)
}

func sameOrigin(r *http.Request) bool {
	if origin := r.Header.Get("Origin"); origin != "" {
		u, err := url.Parse(origin)
		return err == nil && strings.EqualFold(u.Host, r.Host)
	}
	return new(http.CrossOriginProtection).Check(r) == nil
}

type keyInContext struct{}

// KeyOf returns the key of a request to a Keyed route.
func KeyOf(r *http.Request) apikey.Key {
	k, _ := r.Context().Value(keyInContext{}).(apikey.Key)
	return k
}

func (s *Server) guard(who Access, h http.HandlerFunc) http.HandlerFunc {
	switch who {
	case Public:
		return h
	case Keyed:
		return s.keyed(h)
	}
	return s.owned(h)
}

func bearer(r *http.Request) string {
	if scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(secret)
	}
	return ""
}

func (s *Server) keyed(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		secret := bearer(r)
		if !s.NeedsKeys() && !strings.HasPrefix(secret, apikey.Prefix) { // clients insist on sending some key
			h(w, r)
			return
		}
		k, err := apikey.Key{}, apikey.ErrUnknown
		if s.cfg.Keys != "" {
			k, err = s.cfg.Keys.Check(secret)
		}
		switch {
		case err == nil:
			h(w, r.WithContext(context.WithValue(r.Context(), keyInContext{}, k)))
		case errors.Is(err, apikey.ErrUnknown), errors.Is(err, apikey.ErrExpired):
			Refuse(w, r, &Error{Status: 401, Code: "invalid_api_key", Message: err.Error() + ": send Authorization: Bearer KEY, with a key of meshctl key api new"})
		default:
			s.cfg.Log.Error("read API key", "err", err)
			Refuse(w, r, &Error{Status: 500, Code: "server_error", Message: "the API key cannot be read: the server's log says why"})
		}
	}
}

func (s *Server) owned(h http.HandlerFunc) http.HandlerFunc {
	name := fmt.Sprint("idlemesh-", s.addr.Port) // cookies know no ports
	is := func(t, want string) bool { return t != "" && subtle.ConstantTimeCompare([]byte(t), []byte(want)) == 1 }
	return func(w http.ResponseWriter, r *http.Request) {
		cookie, err := r.Cookie(name)
		switch q := r.URL.Query(); {
		case r.Method == http.MethodGet && is(q.Get("token"), s.cfg.Token):
			http.SetCookie(w, &http.Cookie{Name: name, Value: s.session, Path: "/", HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteLaxMode})
			q.Del("token")
			http.Redirect(w, r, (&url.URL{Path: "/" + strings.TrimLeft(r.URL.Path, "/"), RawQuery: q.Encode()}).String(), http.StatusSeeOther)
		case is(bearer(r), s.cfg.Token), err == nil && is(cookie.Value, s.session):
			h(w, r)
		default:
			Refuse(w, r, &Error{Status: 401, Code: "invalid_token", Message: "this page is its owner's: open the link that meshctl printed"})
		}
	}
}

// Token opens the Owner routes of every server of the home with that key.
func Token(key identity.Key) string {
	secret := key.Secret("http token")
	return hex.EncodeToString(secret[:16])
}
