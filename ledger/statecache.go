package ledger

import (
	"fmt"
	"maps"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A stateCache is a write-back cache of the state that a batch or an audit uses. Consecutive entries of a job mostly
// update the same job, task and lease, so these stay decoded and are encoded only once, at the end of the batch.
type stateCache struct {
	view
	states  map[string]*state
	changed []*state // the modified elements of states
	// load fetches a state on a cache miss. It is nil if the cache holds all state.
	load func(k []byte) (state, error)
}

// A state is one cached item of ledger state, such as a job or a balance.
type state struct {
	key string
	// stored is the encoded value. It is nil if the key does not exist, or if the decoded value has changed and is
	// not encoded yet.
	stored  []byte
	value   any // decoded *account.Job, *TaskState or *Lease, if any; never modified in place
	changed bool
}

func (s *stateCache) read(k []byte) (*state, error) {
	h := s.states[string(k)]
	if h != nil || s.load == nil {
		return h, nil
	}
	found, err := s.load(k)
	if err != nil {
		return nil, err
	}
	found.key = string(k)
	s.states[found.key] = &found
	return &found, nil
}

// state implements writer.
func (s *stateCache) state(k []byte, v any) {
	h := s.states[string(k)]
	if h == nil {
		h = &state{key: string(k)}
		s.states[h.key] = h
	}
	if !h.changed {
		s.changed = append(s.changed, h)
	}
	h.changed = true
	if b, ok := v.([]byte); ok {
		h.stored, h.value = b, nil
	} else {
		h.stored, h.value = nil, v
	}
}

// flush encodes the states modified since the last flush and passes each of them to the callback.
func (s *stateCache) flush(each func(h *state)) (err error) {
	for _, h := range s.changed {
		h.changed = false
		if h.stored == nil {
			if h.stored, err = record.Encode(h.value); err != nil {
				return err
			}
		}
		each(h)
	}
	s.changed = s.changed[:0]
	return nil
}

// Job implements account.State.
func (s *stateCache) Job(r record.Ref) (account.Job, error) {
	return s.valueOf[account.Job](key(stateJob, r[:]))
}

// Task implements account.State.
func (s *stateCache) Task(t account.Task) (account.TaskState, error) {
	return s.valueOf[account.TaskState](taskKey(t))
}

// Lease implements account.State.
func (s *stateCache) Lease(r record.Ref) (account.Lease, error) {
	return s.valueOf[account.Lease](key(stateLease, r[:]))
}

func (s *stateCache) valueOf[T any](k []byte) (v T, err error) {
	h, err := s.read(k)
	if err != nil || h == nil || h.value == nil && h.stored == nil {
		return v, err
	}
	if v, ok := h.value.(*T); ok {
		return *v, nil
	}
	read := new(T)
	if err := record.Decode(h.stored, read); err != nil {
		return v, fmt.Errorf("%w: state: %w", ErrCorrupt, err)
	}
	h.value = read
	return *read, nil
}

// recentStates is a two-generation cache of the states that recent batches used. It is guarded by the write lock.
type recentStates struct{ young, old map[string]*state }

// maxRecent limits the number of states in one generation of recentStates.
const maxRecent = 8192

func (r *recentStates) get(k []byte) (state, bool) {
	h, ok := r.young[string(k)]
	if !ok {
		h, ok = r.old[string(k)]
	}
	if !ok {
		return state{}, false
	}
	return *h, true
}

// keep adds the state items that a batch used to the cache. Call it only after the batch is durable, so that the
// cache never holds uncommitted values.
func (r *recentStates) keep(used map[string]*state) {
	if r.young == nil || len(r.young)+len(used) > maxRecent {
		r.young, r.old = make(map[string]*state, len(used)), r.young
	}
	maps.Copy(r.young, used)
}
