package openai

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/replica"
)

// Local answers requests from the same process as background work, without a server or API keys. It is safe for
// concurrent use.
type Local struct{ api API }

// NewLocal returns a Local that reports the cost of its requests to charge. An error from charge ends the request.
func NewLocal(pool *replica.Pool, log *slog.Logger, charge func(apikey.Picocredits) error) Local {
	return Local{API{Pool: pool, Log: log, templates: newTemplates(), responses: new(responseStore), batchCharge: charge}}
}

// Post returns the body of a route's response. The error is a *web.Error with status 400 or 413 if the request is at
// fault.
func (l Local) Post(ctx context.Context, route, contentType string, body io.Reader) ([]byte, error) {
	h, w := l.api.routes()["POST "+route], &bufferedResponse{header: http.Header{}}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, route, body)
	if h == nil || err != nil {
		return nil, fmt.Errorf("no route for POST %s", route)
	}
	r.Header.Set("Content-Type", contentType)
	if err = h(w, r); err == nil {
		return w.Bytes(), nil
	} else if e := l.api.httpError(r, err); e.Status == http.StatusBadRequest {
		return nil, e
	}
	return nil, err
}
