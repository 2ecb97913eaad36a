// Package hubtest is a mock of the downloads from Hugging Face, written from the source of huggingface_hub.
package hubtest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"idlemesh/mesh/wire"
)

// URL is the address of a Hub that is used as a transport.
const URL = "https://hub.invalid"

// A Hub redirects requests for one file to its content. It is a handler, and a transport that needs no network.
type Hub struct {
	File    wire.HubFile
	Content []byte

	mu       sync.Mutex
	faults   []http.HandlerFunc
	requests int
}

// New returns a hub whose file has a size.
func New(size int) *Hub {
	content := make([]byte, size)
	rand.NewChaCha8([32]byte{'h'}).Read(content)
	return &Hub{Content: content, File: wire.HubFile{
		Repository: "o/r", Commit: strings.Repeat("c", 40), Path: "a dir/model.safetensors",
		SHA256: fmt.Sprintf("%x", sha256.Sum256(content)),
	}}
}

// Fail replaces the responses to the next requests for the file.
func (h *Hub) Fail(faults ...http.HandlerFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults = faults
}

// Requests returns the number of requests so far, without those that follow a redirect.
func (h *Hub) Requests() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.requests
}

func (h *Hub) nextFault() (fault http.HandlerFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.requests++
	if len(h.faults) > 0 {
		fault, h.faults = h.faults[0], h.faults[1:]
	}
	return fault
}

// ServeHTTP implements http.Handler.
func (h *Hub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/cdn" {
		Serve(h.Content)(w, r)
		return
	}
	switch fault := h.nextFault(); {
	case fault != nil:
		fault(w, r)
	case r.URL.Path == "/"+h.File.Repository+"/resolve/"+h.File.Commit+"/"+h.File.Path:
		Status(http.StatusFound, "Location", "/cdn", "X-Linked-Etag", `"`+h.File.SHA256+`"`)(w, r)
	default:
		http.NotFound(w, r)
	}
}

// Serve answers with the requested range of some content.
func Serve(content []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}
}

// Status answers with a code, and with headers whose names and values alternate.
func Status(code int, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.WriteHeader(code)
	}
}

// StallAfter ignores the range, sends the file's first n bytes, and then waits for the client to give up.
func (h *Hub) StallAfter(n int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write(h.Content[:n]) // The client may have left.
		<-r.Context().Done()
	}
}

// RoundTrip implements http.RoundTripper. Unlike a socket, it lets the time of package synctest pass.
func (h *Hub) RoundTrip(r *http.Request) (*http.Response, error) {
	body, out := io.Pipe()
	context.AfterFunc(r.Context(), func() { out.CloseWithError(r.Context().Err()) })
	w := &pipedResponse{ResponseWriter: httptest.NewRecorder(), out: out, code: make(chan int, 1)}
	go func() { // It ends when the body is closed or the request is cancelled.
		defer out.Close()
		h.ServeHTTP(w, r)
	}()
	return &http.Response{StatusCode: <-w.code, Header: w.Header(), Body: body, Request: r}, nil
}

type pipedResponse struct {
	http.ResponseWriter
	out   io.Writer
	code  chan int
	begun sync.Once
}

func (w *pipedResponse) WriteHeader(code int) { w.begun.Do(func() { w.code <- code }) }

func (w *pipedResponse) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.out.Write(p)
}
