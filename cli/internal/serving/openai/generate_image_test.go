package openai

import (
	"bytes"
	"encoding/base64"
	"image"
	"image/png"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/wire"
)

const generations = "POST /v1/images/generations"

// generateImage returns the first PNG file for a request to the test model, and the cost.
func (s *taskServer) generateImage(t *testing.T, request object) (file []byte, cost float64) {
	request = maps.Clone(request)
	request["model"] = "images"
	got := s.post(t, generations, "Images", request)
	return must(base64.StdEncoding.DecodeString(at(got, "data 0 b64_json").(string))), at(got, "usage cost").(float64)
}

func TestGeneratedImagesEqualThoseOfDiffusers(t *testing.T) {
	s := newTaskServer(t)
	_, examples := modeltest.ImageModel(t)
	var requests sync.WaitGroup // The images share a replica, and the long one takes several calls.
	for _, example := range slices.Concat(examples, examples) {
		requests.Go(func() {
			file, cost := s.generateImage(t, example.Request)
			pixels := must(png.Decode(bytes.NewReader(file))).(*image.RGBA).Pix
			for i, want := range example.RGB {
				if got := pixels[i/3*4+i%3]; math.Abs(float64(got)-float64(want)) > 1 {
					t.Errorf("%v: byte %d is %d, want %d", example.Request, i, got, want)
					break
				}
			}
			if !bytes.Contains(file, []byte(example.Request["prompt"].(string)+"\n")) || cost <= 0 {
				t.Errorf("%v: the file lacks its prompt, or the cost is %g", example.Request, cost)
			}
		})
	}
	requests.Wait()
}

func TestImagesOfARequestHaveConsecutiveSeeds(t *testing.T) {
	s := newTaskServer(t)
	got := s.post(t, generations, "Images", object{"model": "images", "prompt": "grün", "n": 2, "response_format": "url"})
	seed := at(got, "data 0 seed").(float64) + 1
	file, _ := s.generateImage(t, object{"prompt": "grün", "seed": seed})
	if at(got, "data 1 url") != "data:image/png;base64,"+base64.StdEncoding.EncodeToString(file) {
		t.Errorf("the second image is not that of the seed %.0f: %v", seed, at(got, "data 1"))
	}
	if !bytes.Contains(file, []byte("iTXtparameters\x00\x00\x00\x00\x00grün\nSteps: 2, CFG scale: 1, Seed: ")) {
		t.Errorf("the file lacks its settings: %q", file)
	}
}

func TestImageWhoseReplyIsLostIsChargedOnce(t *testing.T) {
	s := newTaskServer(t)
	request := object{"prompt": "a red circle", "seed": 1, "steps": 40}
	s.generateImage(t, request) // The first image also pays for loading the weights.
	want, wantCost := s.generateImage(t, request)
	var calls atomic.Int32
	tamper := func(*protocol.Reply) error {
		if calls.Add(1) == 5 {
			return wire.Refuse(wire.Unavailable, "lost")
		}
		return nil
	}
	s.tamper.Store(&tamper)
	got, cost := s.generateImage(t, request)
	if !bytes.Equal(got, want) || math.Abs(cost/wantCost-1) > 0.001 || calls.Load() < 10 {
		t.Errorf("the image costs %g after %d calls, want %g for the same file", cost, calls.Load(), wantCost)
	}
}

func TestPromptIsCutOnlyOnRequest(t *testing.T) {
	s := newTaskServer(t)
	for fields, want := range map[string]string{
		`"prompt":"a a a a a a a"`:                                         "only the first 6 tokens of the prompt",
		`"prompt":"a","negative_prompt":"red"`:                             "uses no negative prompt",
		`"prompt":"a a a a a a a","negative_prompt":"red","truncate":true`: "b64_json",
	} {
		w := s.do(generations, strings.NewReader(`{"model":"images",`+fields+`}`))
		if !strings.Contains(w.Body.String(), want) || (w.Code == 400) == (want == "b64_json") {
			t.Errorf("%s: %d, %.200s", fields, w.Code, w.Body)
		}
	}
}

func TestImageRefusals(t *testing.T) {
	s := newTaskServer(t)
	for fields, want := range map[string]string{
		`"prompt":" "`:                      "prompt: a text is required",
		`"prompt":"a\u0000"`:                "without NUL",
		`"size":"1024x1024"`:                "size: the model has 12x8, 5x7, not 1024x1024",
		`"size":"large"`:                    "the model has 12x8, 5x7",
		`"num_inference_steps":4`:           "steps: the model takes 1 to 3, 40, not 4",
		`"steps":2,"num_inference_steps":2`: "cannot be combined",
		`"guidance_scale":-1`:               "guidance: must be between 0 and 100",
		`"seed":-1`:                         "omit it for a random one",
		`"n":11`:                            "n: must be between 1 and 10",
		`"output_format":"webp"`:            "only png",
		`"stream":true`:                     "stream: is not supported",
		`"model":"bert"`:                    "send its requests to /v1/embeddings",
	} {
		w := s.do(generations, strings.NewReader(merged(`"model":"images","prompt":"a"`, fields)))
		if w.Code != 400 || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: got %d %s, want %q", fields, w.Code, w.Body, want)
		}
	}
	if w := s.do("POST /v2/models/images/infer", strings.NewReader("{}")); w.Code != 400 {
		t.Errorf("a client may send its own script: %d %s", w.Code, w.Body)
	}
	s.conforms(t, "Model", s.do("GET /v1/models/images", nil).Body.String())
}

func TestFlaggedOrMalformedImageIsRefused(t *testing.T) {
	s := newTaskServer(t)
	for status, result := range map[int]*protocol.ImageResult{400: {RGB: make([]byte, 12*8*3), Flagged: true}, 503: {}} {
		tamper := func(r *protocol.Reply) error {
			for i, ev := range r.Events {
				if ev.Kind == protocol.Stopped {
					r.Events[i].Text = protocol.EncodeResult(protocol.Result{Image: result})
				}
			}
			return nil
		}
		s.tamper.Store(&tamper)
		if w := s.do(generations, strings.NewReader(`{"model":"images","prompt":"a"}`)); w.Code != status {
			t.Errorf("got %d %s, want %d", w.Code, w.Body, status)
		}
	}
}

func TestImageThatNeverEndsStopsAtTheEscrowOfItsJob(t *testing.T) {
	s := newTaskServer(t)
	tamper := func(r *protocol.Reply) error {
		for i := range r.Events {
			r.Events[i].Kind, r.Events[i].Text, r.Events[i].Work = protocol.Read, nil, uint64(10*time.Hour)
		}
		return nil
	}
	s.tamper.Store(&tamper)
	if w := s.do(generations, strings.NewReader(`{"model":"images","prompt":"a","steps":40}`)); w.Code != 503 {
		t.Errorf("got %d %s, want 503", w.Code, w.Body)
	}
}
