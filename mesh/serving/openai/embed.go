package openai

import (
	"encoding/binary"
	"errors"
	"math"
	"net/http"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/web"
)

type embedRequest struct {
	Model      string            `json:"model"`
	Input      oneOrMany[prompt] `json:"input"`
	Format     string            `json:"encoding_format"`
	Dimensions *int              `json:"dimensions"`
}

func (a API) embed(w http.ResponseWriter, r *http.Request) error {
	var q embedRequest
	if err := read(w, r, &q); err != nil {
		return err
	}
	if _, err := a.model(r, q.Model); err != nil {
		return err
	}
	requests, err := q.requests()
	if err != nil {
		return err
	}
	group, err := a.submit(r, q.Model, requests)
	if err != nil {
		return err
	}
	defer group.Close()
	data, tokens, cost := make([]object, len(requests)), 0, apikey.Picocredits(0)
	for left := len(data); left > 0; {
		events, err := group.Next(r.Context(), nil)
		if err != nil {
			return err
		}
		for _, ev := range events {
			if err := eventError(ev); err != nil {
				return err
			}
			if cost += ev.Cost; ev.Kind == protocol.Read {
				continue
			}
			v, err := q.embedding(ev.Vector)
			if err != nil {
				return err
			}
			data[ev.Index], tokens, left = object{
				"object": "embedding", "index": ev.Index, "embedding": v,
			}, tokens+ev.Prompt, left-1
		}
	}
	web.JSON(w, 200, object{
		"object": "list", "model": q.Model, "data": data,
		"usage": object{"prompt_tokens": tokens, "total_tokens": tokens, "cost": cost.Credits()},
	})
	return nil
}

func (q embedRequest) requests() (all []protocol.Request, err error) {
	if q.Format != "" && q.Format != "float" && q.Format != "base64" {
		return nil, invalid("encoding_format", "must be float or base64")
	}
	if len(q.Input) == 0 || len(q.Input) > 2048 {
		return nil, invalid("input", "must have between 1 and 2048 texts")
	}
	for i, p := range q.Input {
		if p.text == "" && len(p.tokens) == 0 {
			return nil, invalid("input", "text %d is empty", i)
		}
		all = append(all, protocol.Request{Text: p.text, Tokens: p.tokens, Embed: true})
	}
	return all, nil
}

// embedding truncates v to the requested dimensions and normalizes it to unit length.
func (q embedRequest) embedding(v []float32) (any, error) {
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
	for i, x := range v {
		v[i] = float32(float64(x) / length)
	}
	if q.Format == "base64" {
		return binary.Append(nil, binary.LittleEndian, v)
	}
	return v, nil
}
