package openai

import (
	"cmp"
	"encoding/json"
	"math"
	"net/http"
	"slices"
	"strings"

	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// A rerankRequest has the fields that the APIs of Cohere, Jina and vLLM share. OpenAI has no such route.
type rerankRequest struct {
	Model           string      `json:"model"`
	Query           string      `json:"query"`
	Documents       []candidate `json:"documents"`
	TopN            *int        `json:"top_n"`
	ReturnDocuments bool        `json:"return_documents"`
	RawScores       bool        `json:"raw_scores"`
	Truncate        bool        `json:"truncate"`
}

// A candidate is a document, given as a string or as an object with a text.
type candidate struct {
	Text string `json:"text"`
}

func (c *candidate) UnmarshalJSON(b []byte) error {
	type plain candidate
	if b[0] == '{' {
		return json.Unmarshal(b, (*plain)(c))
	}
	return json.Unmarshal(b, &c.Text)
}

func (q rerankRequest) texts() (t protocol.Texts, err error) {
	switch {
	case strings.TrimSpace(q.Query) == "" || len(q.Query) > taskBytes:
		return t, invalid("query", "must be a text of at most %d KiB", taskBytes>>10)
	case len(q.Documents) == 0 || len(q.Documents) > maxTexts:
		return t, invalid("documents", "must have between 1 and %d texts", maxTexts)
	case q.TopN != nil && *q.TopN < 1:
		return t, invalid("top_n", "must be at least 1")
	}
	t = protocol.Texts{Query: q.Query, Truncate: q.Truncate}
	for i, d := range q.Documents {
		if d.Text == "" {
			return t, invalid("documents", "text %d is empty", i)
		}
		t.Texts = append(t.Texts, protocol.Text{String: d.Text})
	}
	return t, nil
}

func (a API) rerank(w http.ResponseWriter, r *http.Request) error {
	var q rerankRequest
	if err := a.read(w, r, &q); err != nil {
		return err
	}
	if _, err := a.modelFor(r, q.Model, pipeline.Rerank); err != nil {
		return err
	}
	texts, err := q.texts()
	if err != nil {
		return err
	}
	logits, used, err := a.encodeTexts(r, q.Model, texts)
	if err != nil {
		return err
	}
	order := make([]int, len(logits))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(logits[b][0], logits[a][0]) })
	if q.TopN != nil {
		order = order[:min(len(order), *q.TopN)]
	}
	var results []object
	for _, i := range order {
		result := object{"index": i, "relevance_score": logits[i][0]}
		if !q.RawScores {
			result["relevance_score"] = 1 / (1 + math.Exp(-float64(logits[i][0])))
		}
		if q.ReturnDocuments {
			result["document"] = q.Documents[i]
		}
		results = append(results, result)
	}
	web.JSON(w, 200, object{"model": q.Model, "results": results, "usage": used.body()})
	return nil
}
