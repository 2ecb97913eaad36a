//go:build slow

package batching

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

// Slow: it runs a vision model many times.
func TestImageBitsDependOnlyOnTheRequest(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		e, r, other := c.engine(), c.request(), c.request()
		clear(other.Pixels[len(other.Pixels)-100:])
		want, wantOther := c.run(e, r)[0], c.run(c.engine(), other)[0]
		same := func(how string, got result, want []protocol.Logprob) {
			if !reflect.DeepEqual(got.logprobs, want) {
				c.Errorf("%s: %v, want %v: %s", how, got.logprobs, want, got.last.Text)
			}
		}
		again := c.run(e, r)[0]
		same("from the prefix cache", again, want.logprobs)
		if again.last.Cached == 0 || again.work > want.work/2 {
			c.Errorf("a repeated request has %d cached tokens, and %d of %d work", again.last.Cached, again.work, want.work)
		}
		same("another image", c.run(e, other)[0], wantOther.logprobs)
		if reflect.DeepEqual(want.logprobs, wantOther.logprobs) {
			c.Error("the image has no effect")
		}
		// A sequence that is decoding makes the chunks small, and the cache cannot hold all of the others.
		crowd := []protocol.Request{{Text: "a", MaxTokens: 100, Sampling: r.Sampling}}
		for _, owner := range "aabcde" {
			r.Owner = string(owner)
			crowd = append(crowd, r)
		}
		for _, got := range c.run(c.engine(), crowd...)[1:] {
			same("in a batch", got, want.logprobs)
		}
		e = c.engine()
		upload(e, r)
		resumed := finish(c, e, 1, startOf(r, want.tokens[:2]...))[0]
		same("on another replica", resumed, want.logprobs[2*r.Logprobs:])
		if resumed.work > want.work/20 {
			c.Errorf("resuming is charged %d of %d", resumed.work, want.work)
		}
	})
}

// Slow: it generates many tokens.
func TestInvalidImagesAreRefused(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		for want, alter := range map[string]func(*protocol.Request){
			"do not match":        func(r *protocol.Request) { r.Pixels = r.Pixels[1:] },
			"crop it":             func(r *protocol.Request) { r.Options.Images[0].Width = -1 },
			"at most":             func(r *protocol.Request) { r.Options.Images = make([]protocol.Image, protocol.MaxImages+1) },
			"leaves out an image": func(r *protocol.Request) { r.Messages = []byte(`[]`) },
			"stands for an image": func(r *protocol.Request) {
				r.Messages = bytes.Replace(r.Messages, []byte("tenant"), []byte("<image>"), 1)
			},
		} {
			r := c.request()
			alter(&r)
			if got := c.run(c.engine(), r)[0].last; got.Kind != protocol.Invalid || !strings.Contains(string(got.Text), want) {
				c.Errorf("got %q, want %q", got.Text, want)
			}
		}
		got := c.run(engineOf(c, modeltest.Small("llama", gguf.Q8), 160), c.request())[0].last
		if !strings.Contains(string(got.Text), "takes no images") {
			c.Errorf("a text model answers %q", got.Text)
		}
	})
}

// Slow: it generates many tokens.
func TestImagesInASplitModel(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		if strings.HasSuffix(c.Name(), "causal") { // A model with per-layer embeddings cannot be split.
			return
		}
		want := c.run(c.engine(), c.request())[0]
		head, rest := c.stage(llm.Stage{Head: true, End: 1}), c.stage(llm.Stage{First: 1, End: len(c.layers) - 1})
		p, err := NewPipeline(New(head, noWork), []*llm.Batch{rest})
		c.check(err)
		if got := collect(c, p.Answer, upload(p.Engine, c.request()))[0]; !reflect.DeepEqual(got.logprobs, want.logprobs) {
			c.Errorf("on two devices: %v, want %v", got.logprobs, want.logprobs)
		}
		h, err := NewHead(New(head, noWork), 2)
		c.check(err)
		stage, q, refused := NewStage(rest, noWork), protocol.HeadCall{}, false
		got := collect(c, func(call protocol.Call) protocol.Reply {
			r := h.AnswerHead(q, call)
			q.Done, refused = stage.Run(r.Next), bytes.Contains(r.Reply, []byte("only on one node"))
			reply, _ := protocol.Decode[protocol.Reply](r.Reply)
			return reply
		}, upload(h.Engine, c.request()))[0]
		if refused != head.Vision().Bidirectional || !refused && !reflect.DeepEqual(got.logprobs, want.logprobs) {
			c.Errorf("on two nodes: %v, want %v", got.logprobs, want.logprobs)
		}
	})
}
