package openai

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"time"

	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/serving/replica"
	"idlemesh/mesh/serving/web"
)

// keepAlive is the interval between comment lines that keep proxies from closing an idle stream.
const keepAlive = 20 * time.Second

// A completion is the response to one request, either streamed or sent whole.
type completion struct {
	options
	id, kind string
	tools    *tools
	render   func(delta) object

	w           http.ResponseWriter
	events      *web.Events // nil until the first chunk is sent; before that, an error can still set the HTTP status
	created     int64
	fingerprint string
	choices     []choice
	cost        apikey.Picocredits
}

func (a API) respond(w http.ResponseWriter, r *http.Request, c completion, prompts ...protocol.Request) error {
	if err := c.check(len(prompts)); err != nil {
		return err
	}
	group, err := a.submit(r, c.Model, c.requests(prompts))
	if err != nil {
		return err
	}
	defer group.Close()
	c.w, c.created = w, time.Now().Unix()
	for i := range c.N * len(prompts) {
		c.choices = append(c.choices, choice{index: i, stop: c.Stop, tools: c.tools})
	}
	if err = c.consume(r.Context(), group); err == nil {
		err = c.end()
	}
	if err != nil && c.events != nil {
		_ = c.send(a.httpError(r, err)) // The client may have disconnected.
		return nil
	}
	return err
}

// consume processes events until all choices have finished.
func (c *completion) consume(ctx context.Context, group *replica.RequestGroup) error {
	var idle <-chan time.Time
	if c.Stream {
		idle = time.Tick(keepAlive)
	}
	for left := len(c.choices); left > 0; {
		events, err := group.Next(ctx, idle)
		if err == nil && events == nil {
			err = c.stream().KeepAlive()
		}
		if err != nil {
			return err
		}
		for _, ev := range events {
			ch := &c.choices[ev.Index]
			if c.cost += ev.Cost; ch.finish != "" || ev.Kind == protocol.Read {
				continue
			}
			if err := c.add(ch, ev); err != nil {
				return err
			}
			if ch.finish != "" {
				group.Cancel(ev.Index)
				left--
			}
		}
	}
	return nil
}

func (c *completion) add(ch *choice, ev replica.Event) error {
	if err := eventError(ev); err != nil {
		return err
	}
	c.fingerprint = "fp_" + ev.Model.Hash[:12]
	if ch.add(ev.Event); !c.Stream {
		return nil
	}
	p := ch.flush()
	if !p.first && p.text == "" && p.finish == "" && len(p.tokens) == 0 {
		return nil
	}
	return c.send(c.body(c.StreamOptions.Continuous, p))
}

func (c *completion) end() error {
	if !c.Stream {
		var parts []delta
		for i := range c.choices {
			parts = append(parts, c.choices[i].flush())
		}
		web.JSON(c.w, 200, c.body(true, parts...))
		return nil
	}
	if c.StreamOptions.Usage {
		if err := c.send(c.body(true)); err != nil {
			return err
		}
	}
	return c.events.Send("", "[DONE]")
}

func (c *completion) body(usage bool, parts ...delta) object {
	choices := make([]object, len(parts))
	for i, p := range parts {
		choices[i] = c.render(p)
		if choices[i]["index"], choices[i]["finish_reason"] = p.index, nil; p.finish != "" {
			choices[i]["finish_reason"] = p.finish
		}
	}
	body := object{
		"id": c.id, "object": c.kind, "created": c.created, "model": c.Model, "system_fingerprint": c.fingerprint,
		"choices": choices,
	}
	if usage {
		body["usage"] = c.usage()
	}
	return body
}

func (c *completion) usage() object {
	var prompt, cached, written int
	for i, ch := range c.choices {
		if written += ch.generated; i%c.N == 0 {
			prompt, cached = prompt+ch.prompt, cached+ch.cached
		}
	}
	return object{"prompt_tokens": prompt, "completion_tokens": written, "total_tokens": prompt + written,
		"prompt_tokens_details": object{"cached_tokens": cached}, "cost": c.cost.Credits()}
}

func (c *completion) stream() *web.Events {
	if c.events == nil {
		c.events = web.NewEvents(c.w)
	}
	return c.events
}

func (c *completion) send(v any) error { return c.stream().Send("", string(encode(v))) }

// encode marshals a value that is known to be valid JSON, and panics otherwise.
func encode(v any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		panic(err)
	}
	return bytes.TrimSpace(b.Bytes())
}
