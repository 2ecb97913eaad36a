// Package web is the HTTP server behind the dashboard and the model API.
//
// It checks the Host and Origin headers and credentials, sets a strict content security policy, and serves /healthz,
// /readyz, /metrics and /style.css. A Server is safe for concurrent use.
package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"idlemesh/cli/internal/serving/apikey"
)

//go:embed style.css
var style []byte

// Config configures a Server.
type Config struct {
	// Keys holds the API keys for Keyed routes. Empty means that no key is valid.
	Keys apikey.Store
	// Token is the owner's token for Owner routes. Empty disables those routes.
	Token string
	// Hosts lists the accepted host names, in addition to localhost and IP addresses. A non-empty list implies that a
	// proxy may be in front, so API keys are then required even on loopback.
	Hosts []string
	// Origins lists the web origins that may call the routes other than Owner's, in the form of ParseOrigin. With
	// AnyOrigin, API keys are required even on loopback.
	Origins []string
	// Certificate enables HTTPS. Nil means HTTP.
	Certificate *tls.Certificate
	// Metrics is the registry behind /metrics. Nil means a new registry.
	Metrics *prometheus.Registry
	// PublicMetrics serves /metrics without an API key.
	PublicMetrics bool
	// Ready returns an error while /readyz should fail. Nil means always ready.
	Ready func(context.Context) error
	// Drain is how long requests may continue after the context of Run is cancelled.
	Drain time.Duration
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Server serves HTTP on one address.
type Server struct {
	cfg      Config
	listener net.Listener
	addr     *net.TCPAddr
	mux      http.ServeMux
	requests *prometheus.CounterVec
	session  session
	patterns []string
	// If knowsUsers is true, the system tells which user has opened a connection.
	knowsUsers bool
}

// Listen binds HOST:PORT, or a bare PORT on loopback. The caller must then call Run or Close.
func Listen(addr string, c Config) (*Server, error) {
	if _, err := strconv.Atoi(addr); err == nil {
		addr = "127.0.0.1:" + addr
	}
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	c.Metrics, c.Log = cmp.Or(c.Metrics, prometheus.NewRegistry()), cmp.Or(c.Log, slog.Default())
	s := &Server{cfg: c, listener: l, addr: l.Addr().(*net.TCPAddr),
		requests: prometheus.NewCounterVec(
			prometheus.CounterOpts{Name: "idlemesh_http_requests_total", Help: "HTTP requests answered."},
			[]string{"route", "code"})}
	s.session = session{path: sessionsPath + strings.ToLower(rand.Text()), cookie: rand.Text()}
	s.knowsUsers = isOwnSocket(s.addr.AddrPort(), netip.AddrPort{})
	if c.Certificate != nil {
		s.listener = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{*c.Certificate}})
	}
	c.Metrics.MustRegister(s.requests, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{Namespace: "idlemesh"}))
	s.Handle("GET /healthz", Public, File("text/plain", []byte("ok\n")))
	s.Handle("GET /readyz", Public, s.ready)
	readers := Keyed
	if c.PublicMetrics {
		readers = Public
	}
	s.Handle("GET /metrics", readers, s.metrics)
	s.Handle("GET /style.css", Public, File("text/css", style))
	s.Handle("GET /favicon.ico", Public, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	})
	return s, nil
}

// Handle registers h for a pattern of http.ServeMux, with the given access requirement.
func (s *Server) Handle(pattern string, access Access, h http.HandlerFunc) {
	s.patterns = append(s.patterns, pattern)
	s.mux.Handle(pattern,
		promhttp.InstrumentHandlerCounter(s.requests.MustCurryWith(prometheus.Labels{"route": pattern}),
			s.guard(access, h)))
}

// Patterns returns the patterns of all routes.
func (s *Server) Patterns() []string { return slices.Clone(s.patterns) }

// URL returns the server's base URL as seen from this machine, without a trailing slash.
func (s *Server) URL() string {
	scheme, at := "http://", *s.addr
	if s.cfg.Certificate != nil {
		scheme = "https://"
	}
	if at.IP.IsUnspecified() {
		at.IP = net.IPv4(127, 0, 0, 1)
	}
	return scheme + at.String()
}

// Close releases the address of a server that was never run.
func (s *Server) Close() error { return s.listener.Close() }

// Run serves until ctx is cancelled, and then waits for requests in progress.
func (s *Server) Run(ctx context.Context) error {
	requests, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	end := func() { abort(http.ErrServerClosed) }
	defer end()
	h := &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		MaxHeaderBytes: 64 << 10,
		BaseContext:    func(net.Listener) context.Context { return requests },
		ErrorLog:       slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn)}
	done := make(chan error, 1)
	go func() { done <- h.Serve(s.listener) }()
	select {
	case err := <-done:
		return errors.Join(err, h.Close())
	case <-ctx.Done():
	}
	defer time.AfterFunc(s.cfg.Drain, end).Stop()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.Drain+time.Second)
	defer cancel()
	if h.Shutdown(last) != nil {
		h.Close()
	}
	<-done
	return nil
}

func (s *Server) ready(w http.ResponseWriter, r *http.Request) {
	if s.cfg.Ready != nil {
		if err := s.cfg.Ready(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ok")
}
