package openai

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"time"
	"unicode/utf8"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/output"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/protocol"
)

// keepAlive is the interval between comment lines that keep proxies from closing an idle stream.
const keepAlive = 20 * time.Second

// An encoder writes a completion in the format of one route.
type encoder interface {
	// whole returns the body of a response that is not streamed.
	whole(c *completion) any
	// The other methods write a stream: each delta, and then its end or an error.
	delta(c *completion, d delta)
	end(c *completion)
	fail(c *completion, e *web.Error)
}

// A completion is the output of a generation so far.
type completion struct {
	*generation
	created     int64
	fingerprint string
	choices     []*choice
	cost        apikey.Picocredits

	w       http.ResponseWriter
	events  *web.Events // nil until the first event is sent; before that, an error can still set the HTTP status
	sendErr error
}

// A finish is the reason for which a choice has ended, in the terms of OpenAI's chat API.
type finish string

const finishStop, finishLength, finishCalls finish = "stop", "length", "tool_calls"

// A choice is one of the outputs of a generation.
type choice struct {
	*output.Decoder
	index  int
	finish finish
	// The tokens field holds the tokens that have logprobs, of which the first "sent" have been in a delta.
	tokens                  []token
	sent, bytes, characters int
	usage
}

type token struct {
	at, character int // start offset in bytes and in characters
	logprobs      []protocol.Logprob
}

type usage struct{ prompt, cached, generated, reasoning int }

// A delta is what one token has added to a choice.
type delta struct {
	*choice
	first  bool
	events []output.Event
	tokens []token
}

// prepare resolves the model of a generation, and plans it.
func (a API) prepare(w http.ResponseWriter, r *http.Request, g *generation) (p plan, err error) {
	model, err := a.modelFor(r, g.Model, catalogue.Generation)
	if err == nil {
		err = g.check(max(len(g.prompts), 1))
	}
	if err == nil {
		p, err = a.templates.plan(g, model)
	}
	if err == nil && len(p.images) > 0 {
		err = a.addImages(r, g, model, p)
	}
	return p, err
}

// generate runs a generation and writes its response.
func (a API) generate(w http.ResponseWriter, r *http.Request, g *generation, to encoder) error {
	p, err := a.prepare(w, r, g)
	if err != nil {
		return err
	}
	requests := g.requests(p.requests)
	group, err := a.submit(r, g.Model, requests)
	if err != nil {
		return err
	}
	defer group.Close()
	c := &completion{generation: g, w: w, created: time.Now().Unix()}
	for i := range requests {
		c.choices = append(c.choices, &choice{Decoder: output.NewDecoder(p.syntax), index: i})
	}
	switch err := c.consume(r.Context(), group, to); {
	case err != nil && c.events == nil:
		return err
	case err != nil:
		to.fail(c, a.httpError(r, err))
	case g.Stream:
		to.end(c)
	default:
		web.JSON(w, 200, to.whole(c))
	}
	return nil
}

// consume processes events until all choices have finished.
func (c *completion) consume(ctx context.Context, group *replica.RequestGroup, to encoder) error {
	var idle <-chan time.Time
	if c.Stream {
		idle = time.Tick(keepAlive)
	}
	for left := len(c.choices); left > 0 && c.sendErr == nil; {
		events, err := group.Next(ctx, idle)
		if err == nil && events == nil {
			err = c.stream().KeepAlive()
		}
		if err != nil {
			return err
		}
		for _, ev := range events {
			ch := c.choices[ev.Index]
			c.cost += ev.Cost
			if ch.finish != "" || ev.Kind == protocol.Read {
				continue
			}
			if err := eventError(ev); err != nil {
				return err
			}
			c.fingerprint = "fp_" + ev.Model.Hash[:12]
			if d := ch.add(ev.Event); c.Stream && (d.first || ch.finish != "" || len(d.events)+len(d.tokens) > 0) {
				to.delta(c, d)
			}
			if ch.finish != "" {
				group.Cancel(ev.Index)
				left--
			}
		}
	}
	return c.sendErr
}

func (c *choice) add(ev protocol.Event) delta {
	d, wrote := delta{choice: c, first: c.generated == 0}, ev.Kind == protocol.Wrote
	if d.first {
		c.prompt, c.cached = ev.Prompt, ev.Cached
	}
	if len(ev.Odds) > 0 {
		c.tokens = append(c.tokens, token{c.bytes, c.characters, ev.Odds})
	}
	for _, b := range ev.Text {
		c.bytes++
		if utf8.RuneStart(b) {
			c.characters++
		}
	}
	wasThinking := c.Thinking()
	d.events = c.Write(string(ev.Text), !wrote)
	if wrote {
		c.generated++
		if wasThinking || c.Thinking() {
			c.reasoning++
		}
	}
	switch {
	case wrote && !c.Ended:
	case ev.Kind == protocol.Cut:
		c.finish = finishLength
	case c.Calls(len(c.Parts)) > 0:
		c.finish = finishCalls
	default:
		c.finish = finishStop
	}
	from := c.sent
	for c.sent < len(c.tokens) && (c.tokens[c.sent].at < c.Released || !wrote) {
		c.sent++
	}
	d.tokens = c.tokens[from:c.sent]
	return d
}

// all returns the whole of a finished choice as one delta.
func (c *choice) all() delta {
	d := delta{choice: c, first: true, tokens: c.tokens[:c.sent]}
	for i, p := range c.Parts {
		d.events = append(d.events, output.Event{Part: i, Begins: true, Text: string(p.Text)})
	}
	return d
}

// text returns what a delta adds to the parts of one kind.
func (d delta) text(kind output.Kind) (text string) {
	for _, ev := range d.events {
		if d.Parts[ev.Part].Kind == kind {
			text += ev.Text
		}
	}
	return text
}

// usage counts each prompt once, however many choices it has.
func (c *completion) usage() (u usage) {
	for i, ch := range c.choices {
		u.generated, u.reasoning = u.generated+ch.generated, u.reasoning+ch.reasoning
		if i%c.N == 0 {
			u.prompt, u.cached = u.prompt+ch.prompt, u.cached+ch.cached
		}
	}
	return u
}

func (c *completion) stream() *web.Events {
	if c.events == nil {
		c.events = web.NewEvents(c.w)
	}
	return c.events
}

// send writes an event, whose name may be empty. After a failure it does nothing, and the completion ends.
func (c *completion) send(name string, data []byte) {
	if c.sendErr == nil {
		c.sendErr = c.stream().Send(name, string(data))
	}
}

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
