package openai

import (
	"crypto/rand"
	"net/http"
	"slices"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/output"
)

type textRequest struct {
	options
	guided
	Prompt   oneOrMany[prompt] `json:"prompt"`
	Logprobs *int              `json:"logprobs"`
	Echo     bool              `json:"echo"`
	Suffix   string            `json:"suffix"`
	BestOf   int               `json:"best_of"`
}

func (a API) complete(w http.ResponseWriter, r *http.Request) error {
	q := textRequest{options: defaults()}
	err := a.readFields(w, r, &q)
	if err == nil {
		_, err = a.modelFor(r, q.Model, catalogue.Generation)
	}
	switch {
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
	g := &generation{options: q.options, prompts: q.Prompt}
	if q.Logprobs != nil {
		if err := checkRange("logprobs", *q.Logprobs, 0, 20); err != nil {
			return err
		}
		g.logprobs = 1 + *q.Logprobs
	}
	if g.format, err = q.format(); err != nil {
		return err
	}
	return a.generate(w, r, g, choicesEncoder{id: "cmpl-" + rand.Text(), kind: "text_completion", choice: q.choice})
}

func (q *textRequest) choice(d delta) object {
	text := d.text(output.Text)
	if q.Echo && d.first {
		text = q.Prompt[d.index/q.N].text + text
	}
	choice := object{"text": text, "logprobs": nil, "finish_reason": orNull(d.finish)}
	if q.Logprobs == nil {
		return choice
	}
	n := len(d.tokens)
	texts, logs, tops, offsets := make([]string, n), make([]float32, n), make([]object, n), make([]int, n)
	for i, t := range d.tokens {
		texts[i], logs[i], tops[i], offsets[i] = string(t.logprobs[0].Text), logprob(t.logprobs[0]),
			object{}, t.character
		for _, o := range slices.Backward(t.logprobs) {
			tops[i][string([]rune(string(o.Text)))] = logprob(o)
		}
	}
	choice["logprobs"] = object{"tokens": texts, "token_logprobs": logs, "top_logprobs": tops, "text_offset": offsets}
	return choice
}
