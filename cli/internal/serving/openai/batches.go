package openai

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/batch"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/mesh/wire"
)

// BatchConfig configures Batches. All fields are required.
type BatchConfig struct {
	// API answers the requests, in the background of its Pool. That pool may differ from the one for other requests.
	API API
	// Dir is the directory of the files and batches.
	Dir  string
	Keys apikey.Store
	// OnDemand estimates the cost in credits of a request with the given tokens, if it is sent alone.
	OnDemand func(model *catalogue.Entry, prompt, completion int) float64
}

// Batches implements the routes of files and batches, and runs the batches.
type Batches struct {
	cfg   BatchConfig
	store *batch.Store
}

// OpenBatches reads the stored files and batches. Call Run to process them.
func OpenBatches(c BatchConfig) (_ *Batches, err error) {
	c.API.templates, c.API.responses = newTemplates(), new(responseStore)
	b := &Batches{cfg: c}
	b.store, err = batch.Open(batch.Config{
		Dir: c.Dir, Keys: c.Keys, Meter: c.API.Meter, Execute: b.execute, Concurrency: b.concurrency, Log: c.API.Log,
	})
	return b, err
}

// Run processes batches until ctx is cancelled. The next Batches of the same directory resumes them.
func (b *Batches) Run(ctx context.Context) { b.store.Run(ctx) }

func (b *Batches) routes() map[string]handler {
	routes := map[string]handler{
		"POST /v1/files": b.upload, "GET /v1/files": b.listFiles, "GET /v1/files/{id}": b.file,
		"GET /v1/files/{id}/content": b.content, "DELETE /v1/files/{id}": b.deleteFile,
		"POST /v1/batches": b.create, "GET /v1/batches": b.list, "GET /v1/batches/{id}": b.show,
		"POST /v1/batches/{id}/cancel": b.cancel,
	}
	for pattern, h := range routes {
		routes[pattern] = func(w http.ResponseWriter, r *http.Request) error { return b.storeError(h(w, r)) }
	}
	return routes
}

func (b *Batches) storeError(err error) error {
	switch {
	case err == nil || errors.As(err, new(*web.Error)):
		return err
	case errors.Is(err, batch.ErrNotFound):
		return &web.Error{
			Status: 404, Code: "not_found", Message: err.Error() + "; GET /v1/files or /v1/batches lists yours",
		}
	case errors.Is(err, batch.ErrQuota):
		return &web.Error{Status: 400, Code: "limit_reached", Message: err.Error()}
	case errors.Is(err, batch.ErrConflict):
		return &web.Error{Status: 400, Code: "invalid_state", Message: err.Error()}
	}
	b.cfg.API.Log.Error("store a file or batch", "err", err)
	return &web.Error{
		Status: 500, Code: "server_error", Message: "the file or batch cannot be stored; see the server's log",
	}
}

// batchEndpoints holds the handlers of the routes that a batch may use.
var batchEndpoints = map[string]func(API, http.ResponseWriter, *http.Request) error{
	"/v1/chat/completions": API.chat, "/v1/completions": API.complete, "/v1/responses": API.respond,
	"/v1/embeddings": API.embed,
}

// The concurrency method keeps two replicas of a model full, which is also enough to refill one without a pause.
func (b *Batches) concurrency(model string) int {
	if e := b.cfg.API.Pool.Model(model); e != nil {
		return 2 * e.Batch
	}
	return 1
}

// A bufferedResponse holds what a handler writes.
type bufferedResponse struct {
	bytes.Buffer
	header http.Header
}

func (w *bufferedResponse) Header() http.Header { return w.header }
func (*bufferedResponse) WriteHeader(int)       {}

// execute answers a request of a batch with the handler of its route.
func (b *Batches) execute(
	ctx context.Context, key apikey.Key, q batch.Request, charge func(apikey.Picocredits) error,
) (_ batch.Answer, err error) {
	defer func() { // As in net/http, a panic fails one request. It would otherwise end the server after every restart.
		if p := recover(); p != nil {
			err = fmt.Errorf("the handler panicked: %v", p)
		}
	}()
	a, w := b.cfg.API, &bufferedResponse{header: http.Header{}}
	a.batchCharge = charge
	r, err := http.NewRequestWithContext(web.WithKey(ctx, key), q.Method, q.URL, bytes.NewReader(q.Body))
	if err == nil {
		err = batchEndpoints[q.URL](a, w, r)
	}
	switch {
	case err == nil:
		return batch.Answer{Status: 200, Body: w.Bytes(), Usage: b.usageOf(w.Bytes())}, nil
	case wire.Is(err, wire.NoMatch) && !errors.Is(err, replica.ErrEmptyMesh): // Providers may return within the day.
		return batch.Answer{}, fmt.Errorf("%w; %w", err, batch.ErrUnrunnable)
	case errors.Is(err, replica.ErrNoNode), errors.Is(err, replica.ErrFull), wire.Is(err, wire.Funds),
		wire.Is(err, wire.Unavailable):
		return batch.Answer{}, fmt.Errorf("%w: %w", batch.ErrNoCapacity, err)
	case ctx.Err() != nil:
		return batch.Answer{}, err
	}
	e := a.httpError(r, err)
	if e.Status >= 500 {
		return batch.Answer{}, err
	}
	return batch.Answer{Status: e.Status, Body: encode(e)}, nil
}

// usageOf reads the usage of a response of any endpoint, so that a batch bills exactly what its results report.
func (b *Batches) usageOf(response []byte) batch.Usage {
	type details struct {
		Cached    int `json:"cached_tokens"`
		Reasoning int `json:"reasoning_tokens"`
	}
	var body struct {
		Model string
		Usage struct {
			Prompt            int     `json:"prompt_tokens"`
			Input             int     `json:"input_tokens"`
			Total             int     `json:"total_tokens"`
			PromptDetails     details `json:"prompt_tokens_details"`
			InputDetails      details `json:"input_tokens_details"`
			CompletionDetails details `json:"completion_tokens_details"`
			OutputDetails     details `json:"output_tokens_details"`
			Cost              float64
		}
	}
	_ = json.Unmarshal(response, &body) // A handler of this package wrote it.
	picocredits := func(credits float64) apikey.Picocredits { return apikey.Picocredits(math.Round(credits * 1e12)) }
	in := body.Usage
	u := batch.Usage{
		Input: in.Prompt + in.Input, Output: in.Total - in.Prompt - in.Input, Cost: picocredits(in.Cost),
		Cached:    in.PromptDetails.Cached + in.InputDetails.Cached,
		Reasoning: in.CompletionDetails.Reasoning + in.OutputDetails.Reasoning,
	}
	if model := b.cfg.API.Pool.Model(body.Model); model != nil {
		u.OnDemand = picocredits(b.cfg.OnDemand(model, u.Input-u.Cached, u.Output))
	}
	return u
}

type batchRequest struct {
	Input    string            `json:"input_file_id"`
	Endpoint string            `json:"endpoint"`
	Window   string            `json:"completion_window"`
	Metadata map[string]string `json:"metadata"`
	Expires  struct {
		Seconds int `json:"seconds"`
	} `json:"output_expires_after"`
}

// retention returns how long to keep a file for which the given seconds were requested, or zero.
func retention(param string, seconds int) (time.Duration, error) {
	seconds = cmp.Or(seconds, int(batch.Retention.Seconds()))
	return time.Duration(seconds) * time.Second, checkRange(param, seconds, 3600, int(batch.Retention.Seconds()))
}

func (b *Batches) create(w http.ResponseWriter, r *http.Request) error {
	var q batchRequest
	if err := b.cfg.API.read(w, r, &q); err != nil {
		return err
	}
	key := web.KeyOf(r)
	keep, err := retention("output_expires_after", q.Expires.Seconds)
	switch {
	case err != nil:
		return err
	case batchEndpoints[q.Endpoint] == nil:
		return invalid("endpoint", "must be one of %s", strings.Join(slices.Sorted(maps.Keys(batchEndpoints)), ", "))
	case q.Window != "24h":
		return invalid("completion_window", "must be 24h")
	case len(encode(q.Metadata)) > 16<<10:
		return invalid("metadata", "must have at most 16 KiB")
	}
	if err := b.cfg.API.Meter.Charge(key, 0); err != nil {
		w.Header().Set("X-Should-Retry", "false")
		return b.cfg.API.httpError(r, err)
	}
	created, err := b.store.Create(batch.Batch{
		Owner: key.ID, Endpoint: q.Endpoint, Input: q.Input, Metadata: q.Metadata, Keep: keep,
	})
	return reply(w, describeBatch(created), err)
}

func reply(w http.ResponseWriter, body any, err error) error {
	if err == nil {
		web.JSON(w, 200, body)
	}
	return err
}

func (b *Batches) show(w http.ResponseWriter, r *http.Request) error {
	found, err := b.store.Batch(web.KeyOf(r).ID, r.PathValue("id"))
	return reply(w, describeBatch(found), err)
}

func (b *Batches) cancel(w http.ResponseWriter, r *http.Request) error {
	found, err := b.store.Cancel(web.KeyOf(r).ID, r.PathValue("id"))
	return reply(w, describeBatch(found), err)
}

func (b *Batches) list(w http.ResponseWriter, r *http.Request) error {
	var all []object
	for _, found := range b.store.Batches(web.KeyOf(r).ID) {
		all = append(all, describeBatch(found))
	}
	return replyWithPage(w, r, all, 20)
}

// replyWithPage writes the part of a list that the parameters after and limit select.
func replyWithPage(w http.ResponseWriter, r *http.Request, all []object, limit int) error {
	query := r.URL.Query()
	if text := query.Get("limit"); text != "" {
		limit, _ = strconv.Atoi(text) // An invalid number gives a limit that is out of range.
	}
	if after := query.Get("after"); after != "" {
		i := slices.IndexFunc(all, func(o object) bool { return o["id"] == after })
		if i < 0 {
			return invalid("after", "%.80q is not in the list; start from its beginning", after)
		}
		all = all[i+1:]
	}
	page := append([]object{}, all[:min(len(all), max(limit, 0))]...)
	body := object{"object": "list", "data": page, "has_more": len(page) < len(all), "first_id": nil, "last_id": nil}
	if len(page) > 0 {
		body["first_id"], body["last_id"] = page[0]["id"], page[len(page)-1]["id"]
	}
	return reply(w, body, checkRange("limit", limit, 1, 10_000))
}

func describeBatch(b batch.Batch) object {
	p := b.Progress
	o := object{
		"id": b.ID, "object": "batch", "endpoint": b.Endpoint, "model": b.Model, "status": b.Status, "errors": nil,
		"input_file_id": b.Input, "output_file_id": orNull(b.Output), "error_file_id": orNull(b.Errors),
		"completion_window": "24h", "metadata": b.Metadata,
		"created_at": b.Created, "expires_at": b.Created + int64(batch.Window.Seconds()),
		"request_counts": object{"total": b.Total, "completed": p.Completed, "failed": p.Failed},
		"usage": object{
			"input_tokens": p.Input, "output_tokens": p.Output, "total_tokens": p.Input + p.Output,
			"input_tokens_details":  object{"cached_tokens": p.Cached},
			"output_tokens_details": object{"reasoning_tokens": p.Reasoning},
			"cost":                  p.Cost.Credits(), "estimated_on_demand_cost": p.OnDemand.Credits(),
		},
	}
	if b.Status == batch.Failed {
		o["errors"] = object{"object": "list", "data": b.Problems}
	} else {
		o["in_progress_at"] = b.Created
	}
	if b.Cancelling != 0 {
		o["cancelling_at"] = b.Cancelling
	}
	if b.Ended != 0 {
		o[b.Status+"_at"] = b.Ended
	}
	return o
}
