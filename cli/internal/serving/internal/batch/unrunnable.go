package batch

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// ErrUnrunnable is wrapped by an error of Config.Execute if no node of the mesh could run the request's model, even
// after a wait. The batch's owner sees the error's text.
var ErrUnrunnable = errors.New("waiting would not help")

// modelOutcomes records which models of a batch can run. Finding that one cannot takes many seconds, so its other
// requests fail without a try. The zero value is ready for concurrent use.
type modelOutcomes struct {
	mu sync.Mutex
	// A model that has answered has a nil entry. Its requests keep waiting, because its node may come back.
	problems map[string]*Problem
}

// record keeps the first outcome of a model.
func (m *modelOutcomes) record(model string, p *Problem) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.problems == nil {
		m.problems = map[string]*Problem{}
	}
	if _, known := m.problems[model]; !known {
		m.problems[model] = p
	}
}

// observe notes the result of Config.Execute for a line of the input.
func (m *modelOutcomes) observe(model string, line int, a Answer, err error) {
	if errors.Is(err, ErrUnrunnable) {
		m.record(model, &Problem{Code: "no_matching_node", Message: fmt.Sprintf("%s: %v", model, err), Line: line})
	} else if err == nil && a.Status == 200 {
		m.record(model, nil)
	}
}

// problem returns the reason for which a model cannot run, or nil.
func (m *modelOutcomes) problem(model string) *Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.problems[model]
}

func (m *modelOutcomes) allProblems() (all []Problem) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, model := range slices.Sorted(maps.Keys(m.problems)) {
		if p := m.problems[model]; p != nil {
			all = append(all, *p)
		}
	}
	return all
}

// recallModels records the models that had answered requests of this batch before a restart. Their requests then keep
// waiting, because the server may be up again before its nodes are.
func (r *run) recallModels() (err error) {
	if r.journal.progress.Completed == 0 {
		return nil
	}
	readErr := r.eachRequest(func(line int, q Request) bool {
		var e entry
		e, _, err = r.journal.read(line)
		if e.OK {
			r.models.record(q.model(), nil)
		}
		return err == nil
	})
	return cmp.Or(err, readErr)
}

func (q Request) model() string {
	var body struct{ Model string }
	_ = json.Unmarshal(q.Body, &body) // Create has validated the body.
	return body.Model
}
