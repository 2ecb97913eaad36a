package openai

import (
	"crypto/rand"
	"net/http"
	"slices"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/catalogue"
)

type textRequest struct {
	options
	Prompt   oneOrMany[prompt] `json:"prompt"`
	Logprobs *int              `json:"logprobs"`
	Echo     bool              `json:"echo"`
	Suffix   string            `json:"suffix"`
	BestOf   int               `json:"best_of"`
}

func (a API) complete(w http.ResponseWriter, r *http.Request) error {
	q := textRequest{options: defaults()}
	if err := read(w, r, &q); err != nil {
		return err
	}
	switch _, err := a.modelFor(r, q.Model, catalogue.Generation); {
	case err != nil:
		return err
	case len(q.Prompt) == 0 || len(q.Prompt) > maxChoices:
		return invalid("prompt", "must have between 1 and %d prompts", maxChoices)
	case q.Suffix != "":
		return invalid("suffix", "is not supported; put the model's fill-in-the-middle tokens in the prompt")
	case q.BestOf > max(q.N, 1):
		return invalid("best_of", "is not supported; request n choices with logprobs and select one")
	case q.Echo && (q.Logprobs != nil || slices.ContainsFunc(q.Prompt, func(p prompt) bool { return p.tokens != nil })):
		return invalid("echo", "is supported only for text prompts without logprobs")
	}
	logprobs := 0
	if q.Logprobs != nil {
		if err := checkRange("logprobs", *q.Logprobs, 0, 20); err != nil {
			return err
		}
		logprobs = 1 + *q.Logprobs
	}
	var prompts []protocol.Request
	for _, p := range q.Prompt {
		prompts = append(prompts, protocol.Request{Text: p.text, Tokens: p.tokens, MaxTokens: 16, Logprobs: logprobs})
	}
	return a.respond(w, r, completion{
		options: q.options, id: "cmpl-" + rand.Text(), kind: "text_completion", render: q.render,
	}, prompts...)
}

func (q *textRequest) render(p delta) object {
	if q.Echo && p.first {
		p.text = q.Prompt[p.index/q.N].text + p.text
	}
	if q.Logprobs == nil {
		return object{"text": p.text, "logprobs": nil}
	}
	n := len(p.tokens)
	texts, logs, tops, offsets := make([]string, n), make([]float32, n), make([]object, n), make([]int, n)
	for i, t := range p.tokens {
		texts[i], logs[i], tops[i], offsets[i] = string(t.logprobs[0].Text), logprob(t.logprobs[0]),
			object{}, t.character
		for _, o := range slices.Backward(t.logprobs) {
			tops[i][string([]rune(string(o.Text)))] = logprob(o)
		}
	}
	return object{
		"text": p.text, "logprobs": object{
			"tokens": texts, "token_logprobs": logs, "top_logprobs": tops, "text_offset": offsets,
		},
	}
}
