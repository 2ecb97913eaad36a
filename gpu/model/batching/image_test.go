package batching

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

// A visionCase is a tiny model, a chat with two images, and what transformers computes for that.
type visionCase struct {
	*testing.T
	layers map[string]*io.SectionReader

	Messages json.RawMessage
	Prompt   int
	Tokens   []int32
	Logits   [][]float32
}

func eachTower(t *testing.T, test func(c *visionCase)) {
	for _, name := range modeltest.VisionRepositories() {
		t.Run(name, func(t *testing.T) {
			c, files := &visionCase{T: t}, modeltest.VisionRepository(t, name)
			c.check(c.convert(files))
			c.check(json.Unmarshal(files["expected.json"], c))
			test(c)
		})
	}
}

// convert replaces the model, and refuses what meshctl models add would.
func (c *visionCase) convert(files map[string][]byte) error {
	file, err := modeltest.TryConvert(files)
	if err != nil {
		return err
	}
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	if err == nil {
		_, err = llm.Measure(f, nil, llm.BatchLimits{Texts: 1, Context: 512, Cache: 512}, llm.KVF32)
	}
	if err == nil {
		c.layers, err = llm.ByLayers(f, "model")
	}
	return err
}

func (c *visionCase) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *visionCase) stage(s llm.Stage) *llm.Batch {
	dev, _ := load(c, modeltest.Small("llama", gguf.F32)) // Only the device is used, which -device selects.
	b, err := llm.BatchOptions{Stage: &s}.Open(layeredDevice{dev, c.layers}, "model",
		func(path string) (*io.SectionReader, error) { return c.layers[path], nil },
		llm.BatchLimits{Texts: 8, Context: 512, Cache: 1024})
	c.check(err)
	b.Reference = kernel.Reference{FLOPS: 1e9}
	return b
}

func (c *visionCase) engine() *Engine {
	return New(c.stage(llm.Stage{Head: true, End: len(c.layers) - 1}), noWork)
}

func (c *visionCase) request() protocol.Request {
	r := protocol.Request{Messages: c.Messages, MaxTokens: len(c.Tokens), Logprobs: 2}
	r.Options.Images = []protocol.Image{{Width: 83, Height: 47}, {Width: 9, Height: 21}}
	r.Pixels = slices.Concat(modeltest.Pattern(83, 47).RGB, modeltest.Pattern(9, 21).RGB)
	r.Sampling.Bias = map[int32]float32{}
	for token := range int32(specialTokens) {
		r.Sampling.Bias[token] = -100
	}
	return r
}

// specialTokens is the number of tokens at the start of the vocabulary that the reference may not generate.
const specialTokens = 19

func withPixels(id uint64, r protocol.Request, written ...int32) (starts []protocol.Start) {
	for part := range slices.Chunk(r.Pixels, 5000) {
		starts = append(starts, protocol.PixelPart(id, part))
	}
	return append(starts, protocol.Start{ID: id, Request: protocol.Encode(r), Written: written})
}

// upload sends the pixels of the requests, and returns the starts that must follow.
func upload(e *Engine, requests ...protocol.Request) (starts []protocol.Start) {
	for i, r := range requests {
		all := withPixels(uint64(i), r)
		e.uploads.receive(protocol.Call{Start: all[:len(all)-1]}, nil)
		starts = append(starts, all[len(all)-1])
	}
	return starts
}

func (c *visionCase) run(e *Engine, requests ...protocol.Request) []result {
	return finish(c, e, 1, upload(e, requests...)...)
}

func TestImagesMatchTransformers(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		for i, want := range c.Logits {
			e, r := c.engine(), c.request()
			r.MaxTokens, e.Speculation.Off = i+1, true
			got := c.run(e, r)[0]
			if got.last.Prompt != c.Prompt || !slices.Equal(got.tokens, c.Tokens[:i+1]) {
				c.Fatalf("%d prompt tokens and %d, want %d and %d: %s", got.last.Prompt, got.tokens, c.Prompt, c.Tokens,
					got.last.Text)
			}
			logits, err := e.model.Logits()
			d := modeltest.MaxDifference(logits[specialTokens:], want[specialTokens:])
			c.Logf("the logits of token %d differ by %.1e", i, d)
			if err != nil || !(d < 1e-4) {
				c.Errorf("want less than 1e-4; the error is %v", err)
			}
		}
	})
}

func TestTowerWorkIsCharged(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		e := c.engine()
		if got, done := c.run(e, c.request())[0].work, e.model.Picos/1000; got > done || got < done-done/1000 {
			c.Errorf("%d of %d is charged", got, done)
		}
	})
}

func TestVerifyReplaysImages(t *testing.T) {
	eachTower(t, func(c *visionCase) {
		e, starts := c.engine(), withPixels(7, c.request())
		var log [][2][]byte
		for len(starts)+len(e.sequences) > 0 {
			call := protocol.Call{Number: e.lastCall + 1, Steps: 2, Start: starts[:min(1, len(starts))]}
			log = append(log, [2][]byte{protocol.Encode(call), protocol.Encode(e.Answer(call))})
			starts = starts[len(call.Start):]
		}
		drawn, err := DrawCompletions(func(yield func(call, reply []byte) bool) {
			for i := 0; i < len(log) && yield(log[i][0], log[i][1]); i++ {
			}
		}, drawAll)
		c.check(err)
		for _, want := range []bool{true, false} {
			if right, err := c.engine().Verify(drawn[0]); right != want || err != nil {
				c.Errorf("Verify returns %v, %v, want %v", right, err, want)
			}
			clear(drawn[0].Pixels)
		}
	})
}

func TestUploadsAreBoundedAndCancelled(t *testing.T) {
	var u uploads
	parts := slices.Repeat([]protocol.Start{protocol.PixelPart(1, make([]byte, 1<<20))}, protocol.MaxHeldPixelBytes>>20+1)
	u.receive(protocol.Call{Start: parts}, nil)
	if u.pixels.size != protocol.MaxHeldPixelBytes {
		t.Errorf("%d bytes are held", u.pixels.size)
	}
	u.receive(protocol.Call{Reset: true, Start: parts[:2]}, nil)
	u.receive(protocol.Call{Cancel: []uint64{1}}, nil)
	if u.pixels.size+len(u.pixels.parts) != 0 {
		t.Errorf("%d bytes are left", u.pixels.size)
	}
}
