package openai

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"regexp"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// maxTexts limits the texts in a request for embeddings or for a ranking.
const maxTexts = 2048

type embedRequest struct {
	Model      string            `json:"model"`
	Input      oneOrMany[prompt] `json:"input"`
	Format     string            `json:"encoding_format"`
	Dimensions *int              `json:"dimensions"`
	Truncate   bool              `json:"truncate"`
	// OwnTokens confirms that lists of token IDs come from the model's own tokenizer.
	OwnTokens bool `json:"model_tokens"`
}

// tokenLists matches an input that is a list of lists. LangChain sends those with the IDs of OpenAI's tokenizer, which
// would silently embed unrelated text.
var tokenLists = regexp.MustCompile(`^\[\s*\[`)

func (a API) embed(w http.ResponseWriter, r *http.Request) error {
	var q embedRequest
	var raw struct{ Input json.RawMessage }
	if err := a.read(w, r, &q, &raw); err != nil {
		return err
	} else if !q.OwnTokens && tokenLists.Match(raw.Input) {
		return invalid("input", "these token IDs may come from another model's tokenizer, so send text; in LangChain, "+
			"set check_embedding_ctx_length=False. If they are this model's own, set model_tokens to true")
	}
	model, err := a.modelFor(r, q.Model, catalogue.Generation, pipeline.Embedding)
	if err != nil {
		return err
	}
	requests, err := q.requests()
	if err != nil {
		return err
	}
	var vectors [][]float32
	var used taskUsage
	if model.Pipeline == nil {
		vectors, used, err = a.lastHiddenStates(r, q.Model, requests)
	} else {
		texts := protocol.Texts{Truncate: q.Truncate}
		for _, p := range q.Input {
			texts.Texts = append(texts.Texts, protocol.Text{String: p.text, Tokens: p.tokens})
		}
		vectors, used, err = a.encodeTexts(r, q.Model, texts)
	}
	if err != nil {
		return err
	}
	data := make([]object, len(vectors))
	for i, vector := range vectors {
		v, err := q.embedding(vector, model.Pipeline == nil || model.Pipeline.Normalize)
		if err != nil {
			return err
		}
		data[i] = object{"object": "embedding", "index": i, "embedding": v}
	}
	web.JSON(w, 200, object{"object": "list", "model": q.Model, "data": data, "usage": used.body()})
	return nil
}

// lastHiddenStates returns a language model's embeddings.
func (a API) lastHiddenStates(
	r *http.Request, model string, requests []protocol.Request,
) (vectors [][]float32, used taskUsage, err error) {
	group, err := a.submit(r, model, requests)
	if err != nil {
		return nil, used, err
	}
	defer group.Close()
	vectors = make([][]float32, len(requests))
	for left := len(vectors); left > 0; {
		events, err := group.Next(r.Context(), nil)
		if err != nil {
			return nil, used, err
		}
		for _, ev := range events {
			if err := eventError(ev); err != nil {
				return nil, used, err
			}
			used.cost += ev.Cost
			if ev.Kind != protocol.Read {
				vectors[ev.Index], used.tokens, left = ev.Vector, used.tokens+ev.Prompt, left-1
			}
		}
	}
	return vectors, used, nil
}

func (q embedRequest) requests() (all []protocol.Request, err error) {
	if q.Format != "" && q.Format != "float" && q.Format != "base64" {
		return nil, invalid("encoding_format", "must be float or base64")
	}
	if len(q.Input) == 0 || len(q.Input) > maxTexts {
		return nil, invalid("input", "must have between 1 and %d texts", maxTexts)
	}
	for i, p := range q.Input {
		if p.text == "" && len(p.tokens) == 0 {
			return nil, invalid("input", "text %d is empty", i)
		}
		all = append(all, protocol.Request{Text: p.text, Tokens: p.tokens, Embed: true})
	}
	return all, nil
}

// embedding truncates v to the requested dimensions and scales it to unit length if normalize is set.
func (q embedRequest) embedding(v []float32, normalize bool) (any, error) {
	if q.Dimensions != nil {
		if err := checkRange("dimensions", *q.Dimensions, 1, len(v)); err != nil {
			return nil, err
		}
		v = v[:*q.Dimensions]
	}
	length := 0.0
	for _, x := range v {
		length = math.Hypot(length, float64(x))
	}
	if !(length > 0) || math.IsInf(length, 0) {
		return nil, errors.New("the model returned an embedding that is zero or NaN")
	}
	for i := 0; normalize && i < len(v); i++ {
		v[i] = float32(float64(v[i]) / length)
	}
	if q.Format == "base64" {
		return binary.Append(nil, binary.LittleEndian, v)
	}
	return v, nil
}
