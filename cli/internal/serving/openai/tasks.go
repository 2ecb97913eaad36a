package openai

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// The texts of a request are divided into tasks of about this size, so that replicas share a large request, and other
// requests get their turn in between.
const taskTexts, taskBytes = 32, 16 << 10

var errInvalidResult = errors.New("the replica sent an invalid result")

// modelFor is like model, and also checks that the model has one of the given tasks.
func (a API) modelFor(r *http.Request, name string, tasks ...pipeline.Task) (*catalogue.Entry, error) {
	e, err := a.model(r, name)
	if err != nil || slices.Contains(tasks, e.Task()) {
		return e, err
	}
	route := map[pipeline.Task]string{
		catalogue.Generation: "/v1/chat/completions", pipeline.Embedding: "/v1/embeddings",
		pipeline.Rerank: "/v1/rerank", pipeline.Transcription: "/v1/audio/transcriptions",
		pipeline.Tensors: "/v2/models/" + name + "/infer", pipeline.Images: "/v1/images/generations",
	}[e.Task()]
	return nil, invalid("model", "the task of %q is %s; send its requests to %s", name, e.Task(), route)
}

// A taskUsage adds up what the tasks of one request have used.
type taskUsage struct {
	tokens int
	cost   apikey.Picocredits
}

func (u taskUsage) body() object {
	return object{"prompt_tokens": u.tokens, "total_tokens": u.tokens, "cost": u.cost.Credits()}
}

// run returns the results of tasks in their order, and charges them to the caller's API key.
func (a API) run(r *http.Request, model string, used *taskUsage, tasks ...protocol.Task) ([]protocol.Result, error) {
	c, err := a.caller(r)
	if err != nil {
		return nil, err
	}
	group, err := a.Pool.SubmitTasksAs(c, model, tasks)
	if err != nil {
		return nil, err
	}
	defer group.Close()
	results := make([]protocol.Result, len(tasks))
	for left := len(tasks); left > 0; {
		events, err := group.Next(r.Context(), nil)
		if err != nil {
			return nil, err
		}
		for _, ev := range events {
			if err := eventError(ev); err != nil {
				return nil, err
			}
			if results[ev.Index], err = protocol.DecodeResult(ev.Text); err != nil {
				return nil, errInvalidResult
			}
			used.tokens, used.cost, left = used.tokens+ev.Seen, used.cost+ev.Cost, left-1
		}
	}
	return results, nil
}

// encodeTexts returns an encoder's vector for each text.
func (a API) encodeTexts(r *http.Request, model string, q protocol.Texts) (all [][]float32, used taskUsage, err error) {
	var tasks []protocol.Task
	size := 0
	for i, text := range q.Texts {
		n := len(q.Query) + len(text.String) + 4*len(text.Tokens)
		if n > replica.MaxRequest {
			return nil, used, &web.Error{
				Status: 400, Code: "context_length_exceeded",
				Message: fmt.Sprintf("text %d exceeds %d KiB; shorten it", i, replica.MaxRequest>>10),
			}
		}
		if size += n; i == 0 || size > taskBytes || len(tasks[len(tasks)-1].Texts.Texts) == taskTexts {
			part := &protocol.Texts{Query: q.Query, Truncate: q.Truncate, First: i}
			tasks, size = append(tasks, protocol.Task{Texts: part}), n
		}
		last := tasks[len(tasks)-1].Texts
		last.Texts = append(last.Texts, text)
	}
	results, err := a.run(r, model, &used, tasks...)
	for i, result := range results {
		if len(result.Vectors) != len(tasks[i].Texts.Texts) {
			return nil, used, errInvalidResult
		}
		for _, b := range result.Vectors {
			v := make([]float32, len(b)/4)
			if _, err := binary.Decode(b, binary.LittleEndian, v); err != nil || len(v) == 0 || !finite(v...) {
				return nil, used, errors.New("the model returned a vector that is empty or not finite")
			}
			all = append(all, v)
		}
	}
	return all, used, err
}

func finite(values ...float32) bool {
	return !slices.ContainsFunc(values, func(v float32) bool { return !(math.Abs(float64(v)) <= math.MaxFloat32) })
}
