// Package openai answers the requests of OpenAI's clients from a pool of replicas, and shows a
// playground that uses the same routes. openapi.yaml describes them.
//
// An API is safe for concurrent use.
package openai

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/serving/replica"
	"idlemesh/mesh/serving/web"
)

var (
	//go:embed openapi.yaml
	description []byte
	//go:embed playground.html
	page string
	//go:embed playground.js
	script []byte
)

// An API has all its fields set.
type API struct {
	Pool  *replica.Pool
	Meter *apikey.Meter
	// Price estimates what a million tokens of a model cost, in credits.
	Price func(replica.Status) float64
	Log   *slog.Logger
}

type handler func(http.ResponseWriter, *http.Request) error

func (a API) routes() map[string]handler {
	return map[string]handler{
		"GET /v1/models":            a.models,
		"GET /v1/models/{model}":    a.models,
		"POST /v1/chat/completions": a.chat,
		"POST /v1/completions":      a.complete,
		"POST /v1/embeddings":       a.embed,
	}
}

// Mount puts the API and the playground on a server.
func (a API) Mount(s *web.Server) {
	for pattern, h := range a.routes() {
		s.Handle(pattern, web.Keyed, a.refusing(h))
	}
	s.Handle("/", web.Public, a.refusing(func(_ http.ResponseWriter, r *http.Request) error {
		return &web.Error{Status: 404, Code: "unknown_url", Message: fmt.Sprintf("there is no %.10s %.80s: a client's base URL ends in /v1, and /openapi.yaml lists the routes", r.Method, r.URL.Path)}
	}))
	html := page
	if s.NeedsKeys() {
		html = strings.Replace(page, `id="login" hidden`, `id="login"`, 1)
	}
	s.Handle("GET /{$}", web.Public, web.File("text/html", []byte(html)))
	s.Handle("GET /playground.js", web.Public, web.File("text/javascript", script))
	s.Handle("GET /openapi.yaml", web.Public, web.File("application/yaml", description))
}

func (a API) refusing(h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := h(w, r)
		if err == nil {
			return
		}
		e := a.explain(r, err)
		if errors.Is(err, apikey.ErrCap) {
			w.Header().Set("X-Should-Retry", "false")
		} else if e.Status == 429 || e.Status == 503 {
			w.Header().Set("Retry-After", "1")
		}
		web.Refuse(w, r, e)
	}
}

// explain is the one place where errors get their status.
func (a API) explain(r *http.Request, err error) (e *web.Error) {
	switch {
	case errors.As(err, &e):
		return e
	case errors.Is(err, catalogue.ErrNotFound):
		return &web.Error{Status: 404, Code: "model_not_found", Param: "model", Message: err.Error() + ": GET /v1/models lists those that you may use"}
	case errors.Is(err, replica.ErrTooLarge):
		return &web.Error{Status: 400, Code: "context_length_exceeded", Message: fmt.Sprintf("a prompt has at most %d KiB: shorten it", replica.MaxRequest>>10)}
	case errors.Is(err, replica.ErrFull):
		return &web.Error{Status: 429, Code: "rate_limit_exceeded", Message: "too many of your requests wait for this model: try again in a second"}
	case errors.Is(err, apikey.ErrCap):
		return &web.Error{Status: 429, Code: "insufficient_quota", Message: err.Error() + ": ask for a new one"}
	case context.Cause(r.Context()) == http.ErrServerClosed:
		err = errors.New("the server stops: try again")
	case r.Context().Err() != nil: // only metrics see it, where it must not look like our failure
		return &web.Error{Status: 499, Message: "the client has left"}
	case web.KeyOf(r).ID != "": // paths and balances are the owner's
		a.Log.Warn("request has failed", "key", web.KeyOf(r).Name, "why", err)
		err = errors.New("the model cannot be run now: the server's log says why")
	}
	return &web.Error{Status: 503, Code: "model_unavailable", Message: err.Error()}
}

// refusal is the error that an event tells of, if any.
func refusal(ev replica.Event) error {
	switch ev.Kind {
	case protocol.Invalid:
		return invalid("", "%s", ev.Text)
	case protocol.TooLong:
		return &web.Error{Status: 400, Code: "context_length_exceeded", Message: string(ev.Text)}
	}
	return nil
}

func invalid(param, format string, args ...any) error {
	return &web.Error{Status: 400, Code: "invalid_value", Param: param, Message: strings.TrimPrefix(param+": ", ": ") + fmt.Sprintf(format, args...)}
}

func (a API) model(r *http.Request, name string) (*catalogue.Entry, error) {
	if name == "" {
		return nil, invalid("model", "want one of those that GET /v1/models lists")
	}
	if !web.KeyOf(r).Allows(name) {
		return nil, &web.Error{Status: 403, Code: "model_not_allowed", Param: "model", Message: fmt.Sprintf("this API key may not use %.100q: GET /v1/models lists what it may", name)}
	}
	if e := a.Pool.Model(name); e != nil {
		return e, nil
	}
	return nil, fmt.Errorf("%.100q: %w", name, catalogue.ErrNotFound)
}

// ask orders answers at the cost of the request's key.
func (a API) ask(r *http.Request, model string, requests []protocol.Request) (*replica.Order, error) {
	key := web.KeyOf(r)
	charge := func(cost apikey.Picocredits) error { return a.Meter.Charge(key, cost) }
	if err := charge(0); err != nil {
		return nil, err
	}
	return a.Pool.Ask(model, key.ID, requests, charge)
}

type object = map[string]any

func (a API) models(w http.ResponseWriter, r *http.Request) error {
	name, list := r.PathValue("model"), []object{}
	for _, m := range a.Pool.Models() {
		if web.KeyOf(r).Allows(m.Name) && (name == "" || name == m.Name) {
			list = append(list, object{"id": m.Name, "object": "model", "created": int64(m.Added) / 1000, "owned_by": "idlemesh",
				"sha256": m.Hash, "family": m.Family, "quantisation": m.Quantisation, "licence": m.Licence, "context_length": m.Context,
				"replicas": m.Replicas, "credits_per_million_tokens": a.Price(m)})
		}
	}
	switch {
	case name == "":
		web.JSON(w, 200, object{"object": "list", "data": list})
	case len(list) == 0:
		return fmt.Errorf("%.100q: %w", name, catalogue.ErrNotFound)
	default:
		web.JSON(w, 200, list[0])
	}
	return nil
}
