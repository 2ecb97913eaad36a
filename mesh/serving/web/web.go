// Package web is the HTTP server that pages and APIs are mounted on. It checks Host, Origin and
// keys, sets a strict content policy, and answers /healthz, /readyz, /metrics and /style.css.
//
// A Server is safe for concurrent use.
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
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"idlemesh/mesh/serving/apikey"
)

//go:embed style.css
var style []byte

// Config shapes a Server.
type Config struct {
	// Keys open Keyed routes. Empty means that there are none.
	Keys apikey.Store
	// Token opens Owner routes. Empty means that nothing does.
	Token string
	// Hosts are names that the server answers to, beside localhost and IP addresses. With any, a
	// proxy may stand before it, so loopback needs keys too.
	Hosts []string
	// Certificate makes it HTTPS. Nil means HTTP.
	Certificate *tls.Certificate
	// Metrics is what /metrics shows. Nil means a new registry.
	Metrics *prometheus.Registry
	// PublicMetrics lets anybody read them.
	PublicMetrics bool
	// Ready says why /readyz should fail. Nil means never.
	Ready func(context.Context) error
	// Drain is how long requests may go on once Run's context has ended.
	Drain time.Duration
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Server listens at one address.
type Server struct {
	cfg      Config
	listener net.Listener
	addr     *net.TCPAddr
	mux      http.ServeMux
	requests *prometheus.CounterVec
	session  string // the owner's cookie. Servers at other ports get it too, so it ends with this process
}

// Listen takes HOST:PORT, or a PORT of loopback. Run the server, or Close it.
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
	s := &Server{cfg: c, session: rand.Text(), listener: l, addr: l.Addr().(*net.TCPAddr), requests: prometheus.NewCounterVec(
		prometheus.CounterOpts{Name: "idlemesh_http_requests_total", Help: "HTTP requests answered."}, []string{"route", "code"})}
	if c.Certificate != nil {
		s.listener = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{*c.Certificate}})
	}
	c.Metrics.MustRegister(s.requests, collectors.NewProcessCollector(collectors.ProcessCollectorOpts{Namespace: "idlemesh"}))
	s.Handle("GET /healthz", Public, File("text/plain", []byte("ok\n")))
	s.Handle("GET /readyz", Public, s.ready)
	readers := Keyed
	if c.PublicMetrics {
		readers = Public
	}
	s.Handle("GET /metrics", readers, promhttp.HandlerFor(c.Metrics, promhttp.HandlerOpts{}).ServeHTTP)
	s.Handle("GET /style.css", Public, File("text/css", style))
	s.Handle("GET /favicon.ico", Public, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	return s, nil
}

// Handle mounts h at a pattern of http.ServeMux.
func (s *Server) Handle(pattern string, who Access, h http.HandlerFunc) {
	s.mux.Handle(pattern, promhttp.InstrumentHandlerCounter(s.requests.MustCurryWith(prometheus.Labels{"route": pattern}), s.guard(who, h)))
}

// URL is where this machine reaches the server, without a final slash.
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

// Close gives up the address of a server that does not run.
func (s *Server) Close() error { return s.listener.Close() }

// Run serves until ctx ends and the requests under way have.
func (s *Server) Run(ctx context.Context) error {
	requests, abort := context.WithCancelCause(context.WithoutCancel(ctx))
	end := func() { abort(http.ErrServerClosed) }
	defer end()
	h := &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10,
		BaseContext: func(net.Listener) context.Context { return requests }, ErrorLog: slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelWarn)}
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
