// Package openai implements the HTTP APIs of OpenAI and Anthropic, and the playground.
//
// Each route that generates text decodes its request to a generation, and encodes the deltas of a completion.
// openapi.yaml describes the routes under /v1. Those under /v2 follow the Open Inference Protocol. An API is safe for
// concurrent use.
package openai

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/protocol"
)

var (
	//go:embed openapi.yaml
	description []byte
	//go:embed playground.html
	page string
	//go:embed playground.js
	script []byte
	//go:embed markdown-it/markdown-it.mjs
	markdownScript []byte
)

// API serves the OpenAI-compatible routes from a pool of replicas. Batches and FetchImages are optional.
type API struct {
	Pool  *replica.Pool
	Meter *apikey.Meter
	// Price estimates the cost of a million tokens of a model, in credits.
	Price func(replica.Status) float64
	Log   *slog.Logger
	// Batches enables the routes of files and batches.
	Batches *Batches
	// FetchImages lets requests name images by public HTTP URLs, which this process then downloads.
	FetchImages bool
	// Ignore lists the unknown fields that requests may have, by the names that their refusals give.
	Ignore []string

	templates *templates
	responses *responseStore
	// The batchCharge function, if not nil, makes requests run in the background and receives their charges.
	batchCharge func(apikey.Picocredits) error
}

type handler func(http.ResponseWriter, *http.Request) error

func (a API) routes() map[string]handler {
	return map[string]handler{
		"GET /v1/models":                 a.models,
		"GET /v1/models/{model...}":      a.models,
		"POST /v1/chat/completions":      a.chat,
		"POST /v1/completions":           a.complete,
		"POST /v1/responses":             a.respond,
		"GET /v1/responses/{id}":         a.storedResponse,
		"DELETE /v1/responses/{id}":      a.deleteResponse,
		"POST /v1/messages":              a.messages,
		"POST /v1/messages/count_tokens": a.countTokens,
		"POST /v1/embeddings":            a.embed,
		"POST /v1/rerank":                a.rerank,
		"POST /v1/audio/transcriptions":  a.transcribe,
		"POST /v1/audio/translations":    a.translate,
		"POST /v1/images/generations":    a.generateImages,
	}
}

// Mount registers the API and the playground on a server.
func (a API) Mount(s *web.Server) {
	a.templates = newTemplates()
	a.responses = &responseStore{owners: map[string]*storedResponses{}, limit: maxStoredBytes}
	routes := a.routes()
	if a.Batches != nil {
		maps.Copy(routes, a.Batches.routes())
	}
	for pattern, h := range routes {
		s.Handle(pattern, web.Keyed, a.withErrors(h))
	}
	a.mountInference(s)
	s.Handle("/", web.Public, a.withErrors(func(_ http.ResponseWriter, r *http.Request) error {
		return &web.Error{
			Status: 404, Code: "unknown_url",
			Message: fmt.Sprintf("no route for %.10s %.80s; /openapi.yaml lists the routes, and the base URL "+
				"must end in /v1 for OpenAI's clients but not for Anthropic's", r.Method, r.URL.Path),
		}
	}))
	withLogin := strings.Replace(page, `id="login" hidden`, `id="login"`, 1)
	s.Handle("GET /{$}", web.Public, func(w http.ResponseWriter, r *http.Request) {
		html := page
		if s.NeedsKey(r) {
			html = withLogin
		}
		web.File("text/html", []byte(html))(w, r)
	})
	s.Handle("GET /playground.js", web.Public, web.File("text/javascript", script))
	s.Handle("GET /markdown-it.js", web.Public, web.File("text/javascript", markdownScript))
	s.Handle("GET /openapi.yaml", web.Public, web.File("application/yaml", description))
}

func (a API) withErrors(h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := a.refuseUnusedQuery(r)
		if err == nil {
			err = h(w, r)
		}
		if err == nil {
			return
		}
		e := a.httpError(r, err)
		if errors.Is(err, apikey.ErrCap) {
			w.Header().Set("X-Should-Retry", "false")
		} else if e.Status == 429 || e.Status == 503 {
			w.Header().Set("Retry-After", "1")
		}
		web.Refuse(w, r, e)
	}
}

// httpError maps every error to its HTTP status and message.
func (a API) httpError(r *http.Request, err error) (e *web.Error) {
	switch {
	case errors.As(err, &e):
		return e
	case errors.Is(err, catalogue.ErrNotFound):
		return &web.Error{
			Status: 404, Code: "model_not_found", Param: "model",
			Message: err.Error() + "; GET /v1/models lists the available models",
		}
	case errors.Is(err, replica.ErrTooLarge):
		return &web.Error{Status: 400, Code: "context_length_exceeded", Message: err.Error()}
	case errors.Is(err, replica.ErrCrashed): // Clients do not retry this status, which would crash another replica.
		a.Log.Warn("a request crashed its replica", "key", web.KeyOf(r).Name, "why", err)
		return &web.Error{
			Status: 400, Code: "replica_crashed",
			Message: "this request crashed the model's replica, so it was not retried; change or simplify it",
		}
	case errors.Is(err, replica.ErrFull):
		return &web.Error{
			Status: 429, Code: "rate_limit_exceeded",
			Message: "too many of your requests are queued for this model; try again in a second",
		}
	case errors.Is(err, apikey.ErrCap):
		return &web.Error{
			Status: 429, Code: "insufficient_quota", Message: err.Error() + "; ask the server's operator for a new key",
		}
	case context.Cause(r.Context()) == http.ErrServerClosed:
		err = errors.New("the server is shutting down; try again")
	// The client has disconnected and will never see the status. Use one that the metrics do not count as a server
	// error.
	case r.Context().Err() != nil:
		return &web.Error{Status: 499, Message: "the client disconnected"}
	// The error may reveal the operator's paths or balances, so API key holders get a generic message.
	case web.KeyOf(r).ID != "":
		a.Log.Warn("request failed", "key", web.KeyOf(r).Name, "why", err)
		err = errors.New("the model is temporarily unavailable; see the server's log")
	}
	return &web.Error{Status: 503, Code: "model_unavailable", Message: err.Error()}
}

// eventError returns the error that an event reports, or nil.
func eventError(ev replica.Event) error {
	switch ev.Kind {
	case protocol.Invalid:
		return invalid("", "%s", ev.Text)
	case protocol.TooLong:
		message := string(ev.Text)
		if ev.Model.Pipeline == nil {
			message += ", or " + ev.Model.ContextAdvice(ev.Prompt)
		}
		return &web.Error{Status: 400, Code: "context_length_exceeded", Message: message}
	}
	return nil
}

func invalid(param, format string, args ...any) error {
	return &web.Error{
		Status: 400, Code: "invalid_value", Param: param,
		Message: strings.TrimPrefix(param+": ", ": ") + fmt.Sprintf(format, args...),
	}
}

func (a API) model(r *http.Request, name string) (*catalogue.Entry, error) {
	if name == "" {
		return nil, invalid("model", "a model is required; GET /v1/models lists them")
	}
	if !web.KeyOf(r).Allows(name) {
		return nil, &web.Error{
			Status: 403, Code: "model_not_allowed", Param: "model",
			Message: fmt.Sprintf("this API key may not use %.100q; GET /v1/models lists the models that it may use",
				name),
		}
	}
	if e := a.Pool.Model(name); e != nil {
		return e, nil
	}
	return nil, fmt.Errorf("%.100q: %w", name, catalogue.ErrNotFound)
}

// caller returns the party that a request is queued for and charged to. It fails if that has reached its cap.
func (a API) caller(r *http.Request) (replica.Caller, error) {
	key := web.KeyOf(r)
	c := replica.Caller{Owner: key.ID, Charge: a.batchCharge, Background: a.batchCharge != nil}
	if !c.Background {
		c.Charge = func(cost apikey.Picocredits) error { return a.Meter.Charge(key, cost) }
	}
	return c, c.Charge(0)
}

// submit queues requests and charges them to the caller's API key.
func (a API) submit(r *http.Request, model string, requests []protocol.Request) (*replica.RequestGroup, error) {
	c, err := a.caller(r)
	if err != nil {
		return nil, err
	}
	return a.Pool.SubmitAs(c, model, requests)
}

type object = map[string]any

func (a API) describe(m replica.Status) object {
	o := object{
		"id": m.Name, "object": "model", "created": int64(m.Added) / 1000, "owned_by": "idlemesh", "task": m.Task(),
		"sha256": m.Hash, "family": m.Family, "quantisation": m.Quantisation, "licence": m.Licence,
		"replicas": m.Replicas,
	}
	if m.Images != nil {
		o["input_modalities"] = []string{"text", "image"}
	}
	if m.Pipeline != nil && m.Pipeline.Image != nil {
		o["image"] = m.Pipeline.Image
	}
	if m.Pipeline == nil || m.Pipeline.MaxTokens > 0 {
		o["context_length"], o["credits_per_million_tokens"] = m.Context, a.Price(m)
	}
	return o
}

func (a API) models(w http.ResponseWriter, r *http.Request) error {
	name, list := r.PathValue("model"), []object{}
	for _, m := range a.Pool.Models() {
		if web.KeyOf(r).Allows(m.Name) && (name == "" || name == m.Name) {
			o := a.describe(m)
			list = append(list, o)
			if web.FromAnthropicClient(r) {
				o["type"], o["display_name"], o["created_at"] = "model", m.Name, time.UnixMilli(int64(m.Added)).UTC()
			}
		}
	}
	switch {
	case name == "":
		web.JSON(w, 200, object{"object": "list", "data": list, "has_more": false})
	case len(list) == 0:
		return fmt.Errorf("%.100q: %w", name, catalogue.ErrNotFound)
	default:
		web.JSON(w, 200, list[0])
	}
	return nil
}
