package web

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"
)

// An Error is a refusal. Its JSON is what OpenAI's clients read.
type Error struct {
	Status               int
	Code, Message, Param string
}

func (e *Error) Error() string { return e.Message }

// MarshalJSON returns the whole body of a response.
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

// Refuse answers with e: as text to a browser that wants a page, else as JSON.
func Refuse(w http.ResponseWriter, r *http.Request, e *Error) {
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	if strings.HasPrefix(r.Header.Get("Accept"), "text/html") {
		http.Error(w, e.Message, e.Status)
		return
	}
	JSON(w, e.Status, e)
}

// JSON answers with v.
func JSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // nobody is left to tell
}

// File answers with a text of that media type.
func File(mediaType string, content []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mediaType+"; charset=utf-8")
		w.Write(content)
	}
}

// Events is a response of server-sent events, for one goroutine.
type Events struct{ w http.ResponseWriter }

// NewEvents makes w one. Its header leaves with the first event.
func NewEvents(w http.ResponseWriter) *Events {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no")
	return &Events{w}
}

var dataLines = strings.NewReplacer("\r\n", "\ndata: ", "\r", "\ndata: ", "\n", "\ndata: ")

// Send sends any text as one event, whose name may be empty. It gives up on a client that
// reads nothing for 30 seconds.
func (e *Events) Send(name, data string) error {
	if name != "" {
		name = "event: " + name + "\n"
	}
	return e.write(name + "data: " + dataLines.Replace(data) + "\n\n")
}

// KeepAlive sends a line that clients pass over.
func (e *Events) KeepAlive() error { return e.write(":\n") }

func (e *Events) write(text string) error {
	c := http.NewResponseController(e.w)
	_ = c.SetWriteDeadline(time.Now().Add(30 * time.Second)) // recorders have none
	defer c.SetWriteDeadline(time.Time{})
	if _, err := io.WriteString(e.w, text); err != nil {
		return err
	}
	return c.Flush()
}
