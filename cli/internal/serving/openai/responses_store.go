package openai

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/chattemplate"
)

const maxStoredBytes = 128 << 20

// A responseStore keeps recent responses in memory, separately for each API key. When it is full, it drops the oldest
// response of the key that uses the most, so that one key cannot displace the responses of others.
type responseStore struct {
	mu          sync.Mutex
	owners      map[string]*storedResponses
	size, limit int
}

type storedResponses struct {
	byID  map[string]*storedResponse
	order []string
	size  int
}

type storedResponse struct {
	history []chattemplate.Message // the conversation before the response
	body    []byte
	size    int
}

// output returns the items of a response, which may be nil.
func (r *storedResponse) output() []item {
	var body struct{ Output []item }
	if r != nil {
		_ = json.Unmarshal(r.body, &body) // This server wrote the body.
	}
	return body.Output
}

func (s *responseStore) add(owner, id string, history []chattemplate.Message, body []byte) {
	r := &storedResponse{history, body, 256 + len(body)}
	for _, m := range history {
		r.size += 128 + len(m.Content) + len(m.Reasoning) + len(m.CallID)
		for _, call := range m.Calls {
			r.size += 64 + len(call.ID) + len(call.Name) + len(call.Arguments)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.owners[owner] == nil {
		s.owners[owner] = &storedResponses{byID: map[string]*storedResponse{}}
	}
	own := s.owners[owner]
	own.byID[id], own.order, own.size, s.size = r, append(own.order, id), own.size+r.size, s.size+r.size
	for s.size > s.limit {
		largest := own
		for _, other := range s.owners {
			if other.size > largest.size {
				largest = other
			}
		}
		s.removeLocked(largest, largest.order[0])
	}
}

func (s *responseStore) removeLocked(from *storedResponses, id string) {
	size, i := from.byID[id].size, slices.Index(from.order, id)
	delete(from.byID, id)
	from.order, from.size, s.size = slices.Delete(from.order, i, i+1), from.size-size, s.size-size
}

// sharedID returns the part that the IDs of a response and of its items have in common.
func sharedID(id string) string { return strings.Split(id+"_", "_")[1] }

// get returns the response with the given ID, or with an item that has it, or nil.
func (s *responseStore) get(owner, id string) *storedResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	if own := s.owners[owner]; own != nil {
		return own.byID[sharedID(id)]
	}
	return nil
}

func (s *responseStore) remove(owner, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	own := s.owners[owner]
	found := own != nil && own.byID[sharedID(id)] != nil
	if found {
		s.removeLocked(own, sharedID(id))
	}
	return found
}

func notStored(param, id string) error {
	return &web.Error{
		Status: 404, Code: "not_found", Param: param,
		Message: fmt.Sprintf("%.80q is not stored; the server keeps only recent responses, and none after a restart, "+
			"so send the whole conversation with store set to false", id),
	}
}

func (a API) storedResponse(w http.ResponseWriter, r *http.Request) error {
	stored := a.responses.get(web.KeyOf(r).ID, r.PathValue("id"))
	if stored == nil {
		return notStored("", r.PathValue("id"))
	} else if r.URL.Query().Get("stream") == "true" {
		return invalid("stream", "a stored response cannot be streamed; omit the parameter")
	}
	web.JSON(w, 200, json.RawMessage(stored.body))
	return nil
}

func (a API) deleteResponse(w http.ResponseWriter, r *http.Request) error {
	id := r.PathValue("id")
	if !a.responses.remove(web.KeyOf(r).ID, id) {
		return notStored("", id)
	}
	web.JSON(w, 200, object{"id": id, "object": "response", "deleted": true})
	return nil
}
