package web

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// AnyOrigin allows every origin in Config.Origins.
const AnyOrigin = "*"

// ParseOrigin returns an origin as browsers send it, such as https://app.example.org, or AnyOrigin.
func ParseOrigin(text string) (string, error) {
	if text = strings.TrimSpace(text); text == AnyOrigin {
		return text, nil
	}
	u, err := url.Parse(strings.ToLower(strings.TrimSuffix(text, "/")))
	if err != nil || u.Host == "" || strings.Contains(u.Host, "*") || u.String() != u.Scheme+"://"+u.Host {
		return "", fmt.Errorf("%q: expected SCHEME://HOST[:PORT] without a path, such as http://localhost:5173, or *",
			text)
	}
	if u.Scheme == "http" && u.Port() == "80" || u.Scheme == "https" && u.Port() == "443" {
		u.Host = strings.TrimSuffix(u.Host, ":"+u.Port())
	}
	return u.String(), nil
}

func (s *Server) allowsOrigin(origin string) bool {
	return origin != "" &&
		(slices.Contains(s.cfg.Origins, AnyOrigin) || slices.Contains(s.cfg.Origins, strings.ToLower(origin)))
}

// serveCrossOrigin answers a request from an allowed origin. Browsers may not send cookies with it.
func (s *Server) serveCrossOrigin(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Access-Control-Allow-Origin", r.Header.Get("Origin"))
	h.Set("Access-Control-Expose-Headers", "*")
	h.Set("Vary", "Origin")
	if r.Method != http.MethodOptions || r.Header.Get("Access-Control-Request-Method") == "" {
		s.mux.ServeHTTP(w, r)
		return
	}
	h.Set("Access-Control-Allow-Methods", "GET, POST, DELETE")
	h.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
	h.Set("Access-Control-Allow-Private-Network", "true")
	h.Set("Access-Control-Max-Age", "600")
	w.WriteHeader(http.StatusNoContent)
}
