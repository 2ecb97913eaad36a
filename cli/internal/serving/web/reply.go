package web

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"
)

// An Error is an HTTP error response, in the JSON format that OpenAI's clients expect.
type Error struct {
	Status               int
	Code, Message, Param string
}

func (e *Error) Error() string { return e.Message }

// MarshalJSON returns the complete response body.
func (e *Error) MarshalJSON() ([]byte, error) {
	body := map[string]any{"message": e.Message, "type": "invalid_request_error", "code": e.Code, "param": nil}
	if e.Status >= 500 {
		body["type"] = "server_error"
	} else if e.Status == http.StatusTooManyRequests {
		body["type"] = e.Code
	}
	if e.Param != "" {
		body["param"] = e.Param
	}
	return json.Marshal(map[string]any{"error": body})
}

// Anthropic returns the error as a body in the format of Anthropic's API.
func (e *Error) Anthropic() any {
	kind := map[int]string{
		401: "authentication_error", 403: "permission_error", 404: "not_found_error", 413: "request_too_large",
		429: "rate_limit_error", 500: "api_error", 503: "overloaded_error",
	}[e.Status]
	return map[string]any{
		"type":  "error",
		"error": map[string]string{"type": cmp.Or(kind, "invalid_request_error"), "message": e.Message},
	}
}

// FromAnthropicClient reports whether a request expects the formats of Anthropic's API.
func FromAnthropicClient(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path+"/", "/v1/messages/") || r.Header.Get("Anthropic-Version") != ""
}

// Refuse writes e as the response: as plain text if the client asked for HTML, and as JSON otherwise. On the routes
// of the Open Inference Protocol, the error is a string, and Anthropic's clients get their own format.
func Refuse(w http.ResponseWriter, r *http.Request, e *Error) {
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	switch {
	case strings.HasPrefix(r.Header.Get("Accept"), "text/html"):
		http.Error(w, e.Message, e.Status)
	case strings.HasPrefix(r.URL.Path+"/", "/v2/"):
		JSON(w, e.Status, map[string]string{"error": e.Message})
	case FromAnthropicClient(r):
		JSON(w, e.Status, e.Anthropic())
	default:
		JSON(w, e.Status, e)
	}
}

// JSON writes v as a JSON response.
func JSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // A write fails only if the client has disconnected.
}

// File returns a handler that serves fixed UTF-8 content of the given media type.
func File(mediaType string, content []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mediaType+"; charset=utf-8")
		w.Write(content)
	}
}

// Events writes a stream of server-sent events. It is not safe for concurrent use.
type Events struct{ w http.ResponseWriter }

// NewEvents starts an event stream on w. The response header is sent with the first event.
func NewEvents(w http.ResponseWriter) *Events {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no")
	return &Events{w}
}

var dataLines = strings.NewReplacer("\r\n", "\ndata: ", "\r", "\ndata: ", "\n", "\ndata: ")

// Send writes data as one event, whose name may be empty. It fails if the client reads nothing for 30 seconds.
func (e *Events) Send(name, data string) error {
	if name != "" {
		name = "event: " + name + "\n"
	}
	return e.write(name + "data: " + dataLines.Replace(data) + "\n\n")
}

// KeepAlive writes a comment line, which clients ignore.
func (e *Events) KeepAlive() error { return e.write(":\n") }

func (e *Events) write(text string) error {
	c := http.NewResponseController(e.w)
	_ = c.SetWriteDeadline(time.Now().Add(30 * time.Second)) // httptest recorders do not support deadlines.
	defer c.SetWriteDeadline(time.Time{})
	if _, err := io.WriteString(e.w, text); err != nil {
		return err
	}
	return c.Flush()
}
