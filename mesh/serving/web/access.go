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

// Access is the authentication that a route requires.
type Access int

const (
	// Owner routes require the owner's token, even on loopback. Clients send it as a bearer token, or use the cookie
	// that is set by visiting a URL with ?token=.
	Owner Access = iota
	// Keyed routes require an API key if Server.NeedsKeys is true.
	Keyed
	// Public routes require nothing, and must not reveal private data.
	Public
)

const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// NeedsKeys reports whether the server may be reachable from other machines, or from any web page.
func (s *Server) NeedsKeys() bool {
	return !s.addr.IP.IsLoopback() || len(s.cfg.Hosts) > 0 || slices.Contains(s.cfg.Origins, AnyOrigin)
}

// OwnerURL returns a link to path that authenticates a browser for Owner routes.
func (s *Server) OwnerURL(path string) string {
	return s.URL() + path + "?token=" + url.QueryEscape(s.cfg.Token)
}

// ServeHTTP rejects unknown origins and host names, and routes the rest.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	switch {
	case !s.allowsHost((&url.URL{Host: r.Host}).Hostname()):
		Refuse(w, r, &Error{
			Status: 403, Code: "foreign_host",
			Message: fmt.Sprintf("host name %.80q is not allowed; start the server with --http-host NAME", r.Host),
		})
	case sameOrigin(r):
		s.mux.ServeHTTP(w, r)
	case s.allowsOrigin(r.Header.Get("Origin")):
		s.serveCrossOrigin(w, r)
	default:
		Refuse(w, r, &Error{
			Status: 403, Code: "foreign_origin",
			Message: "cross-origin requests are not allowed; meshctl serve accepts them with --http-origin ORIGIN",
		})
	}
}

// allowsHost prevents DNS rebinding by accepting only known names. IP addresses cannot be rebound.
func (s *Server) allowsHost(host string) bool {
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

// KeyOf returns the API key that authenticated a request to a Keyed route.
func KeyOf(r *http.Request) apikey.Key {
	k, _ := r.Context().Value(keyInContext{}).(apikey.Key)
	return k
}

// WithKey returns a context whose requests count as authenticated by k.
func WithKey(ctx context.Context, k apikey.Key) context.Context {
	return context.WithValue(ctx, keyInContext{}, k)
}

func (s *Server) guard(access Access, h http.HandlerFunc) http.HandlerFunc {
	switch access {
	case Public:
		return h
	case Keyed:
		return s.requireKey(h)
	}
	return s.requireOwner(h)
}

func bearer(r *http.Request) string {
	if scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(secret)
	}
	return ""
}

func (s *Server) requireKey(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		secret := bearer(r)
		if !strings.HasPrefix(secret, apikey.Prefix) {
			secret = r.Header.Get("X-Api-Key") // Anthropic's clients use this header.
		}
		// OpenAI clients always send an API key, so on loopback a key without our prefix is ignored rather than
		// rejected.
		if !s.NeedsKeys() && !strings.HasPrefix(secret, apikey.Prefix) {
			h(w, r)
			return
		}
		k, err := apikey.Key{}, apikey.ErrUnknown
		if s.cfg.Keys != "" {
			k, err = s.cfg.Keys.Check(secret)
		}
		switch {
		case err == nil:
			h(w, r.WithContext(WithKey(r.Context(), k)))
		case errors.Is(err, apikey.ErrUnknown), errors.Is(err, apikey.ErrExpired):
			Refuse(w, r, &Error{
				Status: 401, Code: "invalid_api_key",
				Message: err.Error() + "; send Authorization: Bearer KEY, with a key from meshctl key api new",
			})
		default:
			s.cfg.Log.Error("read API key", "err", err)
			Refuse(w, r, &Error{
				Status: 500, Code: "server_error", Message: "the API key could not be read; see the server's log",
			})
		}
	}
}

func (s *Server) requireOwner(h http.HandlerFunc) http.HandlerFunc {
	// Cookies are not scoped by port, so the cookie's name includes the port.
	name := fmt.Sprint("idlemesh-", s.addr.Port)
	is := func(t, want string) bool { return t != "" && subtle.ConstantTimeCompare([]byte(t), []byte(want)) == 1 }
	return func(w http.ResponseWriter, r *http.Request) {
		cookie, err := r.Cookie(name)
		switch q := r.URL.Query(); {
		case !sameOrigin(r):
			Refuse(w, r, &Error{Status: 403, Code: "foreign_origin", Message: "this page allows no other origin"})
		case r.Method == http.MethodGet && is(q.Get("token"), s.cfg.Token):
			http.SetCookie(w, &http.Cookie{
				Name: name, Value: s.session, Path: "/", HttpOnly: true, Secure: r.TLS != nil,
				SameSite: http.SameSiteLaxMode,
			})
			q.Del("token")
			http.Redirect(w, r,
				(&url.URL{Path: "/" + strings.TrimLeft(r.URL.Path, "/"), RawQuery: q.Encode()}).String(),
				http.StatusSeeOther)
		case is(bearer(r), s.cfg.Token), err == nil && is(cookie.Value, s.session):
			h(w, r)
		default:
			Refuse(w, r, &Error{
				Status: 401, Code: "invalid_token",
				Message: "this page requires the owner's token; open the link that meshctl printed",
			})
		}
	}
}

// Token derives the owner's token from a home's key. It is valid for every server of that home.
func Token(key identity.Key) string {
	secret := key.Secret("http token")
	return hex.EncodeToString(secret[:16])
}
