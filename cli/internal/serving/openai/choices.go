package openai

import (
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/protocol"
)

// A choicesEncoder writes the responses of chat and text completions, which differ only within their choices.
type choicesEncoder struct {
	id, kind string
	choice   func(delta) object
}

func (e choicesEncoder) whole(c *completion) any {
	var all []delta
	for _, ch := range c.choices {
		all = append(all, ch.all())
	}
	return e.body(c, true, all...)
}

func (e choicesEncoder) delta(c *completion, d delta) {
	c.send("", encode(e.body(c, c.StreamOptions.Continuous, d)))
}

func (e choicesEncoder) end(c *completion) {
	if c.StreamOptions.Usage {
		c.send("", encode(e.body(c, true)))
	}
	c.send("", []byte("[DONE]"))
}

func (choicesEncoder) fail(c *completion, err *web.Error) { c.send("", encode(err)) }

func (e choicesEncoder) body(c *completion, withUsage bool, deltas ...delta) object {
	choices := make([]object, len(deltas))
	for i, d := range deltas {
		choices[i] = e.choice(d)
		choices[i]["index"] = d.index
	}
	body := object{
		"id": e.id, "object": e.kind, "created": c.created, "model": c.Model, "system_fingerprint": c.fingerprint,
		"choices": choices,
	}
	u := c.usage()
	if withUsage {
		body["usage"] = object{
			"prompt_tokens": u.prompt, "completion_tokens": u.generated, "total_tokens": u.prompt + u.generated,
			"prompt_tokens_details":     object{"cached_tokens": u.cached},
			"completion_tokens_details": object{"reasoning_tokens": u.reasoning}, "cost": c.cost.Credits(),
		}
	}
	return body
}

// orNull returns nil for an empty text, which JSON then writes as null.
func orNull[T ~string](text T) any {
	if text == "" {
		return nil
	}
	return text
}

// tokenLogprobs describes tokens as chat completions and responses do.
func tokenLogprobs(tokens []token) []object {
	describe := func(o protocol.Logprob) object {
		numbers := make([]int, len(o.Text))
		for i, b := range o.Text {
			numbers[i] = int(b)
		}
		return object{"token": string(o.Text), "logprob": logprob(o), "bytes": numbers}
	}
	all := []object{}
	for _, t := range tokens {
		own, top := describe(t.logprobs[0]), []object{}
		for _, o := range t.logprobs[1:] {
			top = append(top, describe(o))
		}
		own["top_logprobs"], all = top, append(all, own)
	}
	return all
}

// logprob clamps a log probability to [-9999, 0], because JSON cannot represent -Inf or NaN.
func logprob(o protocol.Logprob) float32 {
	if o.Logprob > -9999 {
		return min(o.Logprob, 0)
	}
	return -9999
}
