package web

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"idlemesh/cli/internal/serving/apikey"
)

// Access is the authentication that a route requires.
type Access int

const (
	// Owner routes require the owner's token, even on loopback. Clients send it as a bearer token, or start a
	// session by visiting a URL with ?token=.
	Owner Access = iota
	// Keyed routes require an API key, except from the user who runs the server; see Server.NeedsKey.
	Keyed
	// Public routes require nothing, and must not reveal private data.
	Public
)

const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Exposed reports whether the server may be reachable from other machines, or from any web page. It then accepts only
// the keys that were added to its store.
func (s *Server) Exposed() bool {
	return !s.addr.IP.IsLoopback() || len(s.cfg.Hosts) > 0 || slices.Contains(s.cfg.Origins, AnyOrigin)
}

// NeedsKeys reports whether even the owner's own clients must send a key. That is so if the server is Exposed, or if
// the system cannot tell which user has opened a connection, which only Linux does.
func (s *Server) NeedsKeys() bool { return s.Exposed() || !s.knowsUsers }

// NeedsKey reports whether the sender of a request must send a key to a Keyed route.
func (s *Server) NeedsKey(r *http.Request) bool { return s.Exposed() || !isFromOwnUser(r) }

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
		s.route(w, r)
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
		return ip.IsLoopback() || s.Exposed()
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

// isOwner reports whether a request with the given secret comes from the owner, on this machine.
func (s *Server) isOwner(r *http.Request, secret string) bool {
	// OpenAI's clients always send an API key, so one without our prefix counts as none.
	if !strings.HasPrefix(secret, apikey.Prefix) {
		return !s.NeedsKey(r)
	}
	if s.Exposed() || s.cfg.Keys == "" {
		return false
	}
	local, err := s.cfg.Keys.Local()
	return err == nil && isSecret(secret, local)
}

func (s *Server) requireKey(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		secret := bearer(r)
		if !strings.HasPrefix(secret, apikey.Prefix) {
			secret = r.Header.Get("X-Api-Key") // Anthropic's clients use this header.
		}
		if s.isOwner(r, secret) {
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
