package openai

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

// visionServer serves a model that takes images as "v". The model "wide" claims to take huge ones, and never starts.
func visionServer(t *testing.T, files map[string][]byte) *server {
	file, path := modeltest.Convert(t, files), filepath.Join(t.TempDir(), "v.gguf")
	os.WriteFile(path, file, 0o600)
	limits := llm.BatchLimits{Texts: 4, Context: 1024, Cache: 4096}
	e := must(catalogue.Describe(t.Context(), path, limits, func(string, int64, int64) {}))
	wide, processor := e, *e.Images
	processor.Side, processor.LongestEdge, processor.Cell = 4096, 4096, 256
	e.Name, wide.Name, wide.Images, wide.Context = "v", "wide", &processor, 1<<20
	return serverOf(t, []catalogue.Entry{e, wide}, map[string][]byte{"v": file})
}

func pngOf(width, height int) string {
	m, rgb := image.NewRGBA(image.Rect(0, 0, width, height)), modeltest.Pattern(width, height).RGB
	for i := range width * height {
		m.SetRGBA(i%width, i/width, color.RGBA{rgb[3*i], rgb[3*i+1], rgb[3*i+2], 255})
	}
	return base64Of(m, png.NoCompression)
}

func base64Of(m image.Image, level png.CompressionLevel) string {
	var b bytes.Buffer
	(&png.Encoder{CompressionLevel: level}).Encode(&b, m)
	return base64.StdEncoding.EncodeToString(b.Bytes())
}

const (
	chatImage      = `{"type":"image_url","image_url":{"url":"data:image/png;base64,%s"}}`
	responsesImage = `{"type":"input_image","detail":"auto","image_url":"data:image/png;base64,%s"}`
	messagesImage  = `{"type":"image","source":{"type":"base64","media_type":"image/png","data":"%s"}}`
)

// asking returns a greedy request with one message. Like the reference, it excludes the special tokens.
func asking(route, model, parts string) string {
	field, bias := "messages", map[int]int{}
	if route == responses {
		field = "input"
	}
	for token := range 19 {
		bias[token] = -100
	}
	return fmt.Sprintf(`{"model":%q,"temperature":0,"max_tokens":4,"logit_bias":%s,%q:[{"role":"user","content":[%s]}]}`,
		model, encode(bias), field, parts)
}

func TestImagePartsGiveTheAnswerOfTransformers(t *testing.T) {
	for _, name := range modeltest.VisionRepositories() {
		files := modeltest.VisionRepository(t, name)
		var want struct {
			Prompt float64
			Tokens []int
		}
		json.Unmarshal(files["expected.json"], &want)
		s, text := visionServer(t, files), ""
		for _, token := range want.Tokens {
			text += append(strings.Split(" \nabcdefghijklmnopqrstuvwxyz", ""), "\n\n")[token-19]
		}
		for _, c := range []struct {
			route, image, path string
			want               any
		}{
			{chat, chatImage, "choices 0 message content", text}, {chat, chatImage, "usage prompt_tokens", want.Prompt},
			{responses, responsesImage, "output 0 content 0 text", text}, {messages, messagesImage, "content 0 text", text},
			{count, messagesImage, "input_tokens", want.Prompt}, {"GET /v1/models/v", chatImage, "input_modalities 1", "image"},
		} {
			body := asking(c.route, "v", fmt.Sprintf(`"the tenant shows",`+c.image+`,"and",`+c.image+`,"to the provider"`,
				pngOf(83, 47), pngOf(9, 21)))
			s.conforms(t, schemas[c.route][0], body)
			if w, got := s.send(t, c.route, "", body); at(got[0], c.path) != c.want {
				t.Errorf("%s: %s: %s, want %q", name, c.route, w.Body, c.want)
			}
		}
	}
}

func TestImageRequests(t *testing.T) {
	s, small := visionServer(t, modeltest.VisionRepository(t, "idefics3")), fmt.Sprintf(chatImage, pngOf(9, 9))
	mock := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was fetched") }))
	defer mock.Close()
	flat := func(side int) string {
		return fmt.Sprintf(chatImage, base64Of(image.NewGray(image.Rect(0, 0, side, side)), png.BestSpeed))
	}
	for _, c := range []struct{ model, parts, want string }{
		{"v", `"only text"`, `"prompt_tokens":25`},
		{"v", strings.Replace(small, `"url"`, `"detail":"low","url"`, 1), `"prompt_tokens":35`},
		{"v", `{"type":"text","text":"\""},` + fmt.Sprintf(messagesImage, pngOf(1100, 1100)), `"choices"`}, // above maxBody
		{"v", fmt.Sprintf(chatImage, strings.Repeat("A", maxWithImages)), "request_too_large"},
		{"v", small + "," + fmt.Sprintf(chatImage, pngOf(9, 9)[:200]), "image 2: the image is truncated"},
		{"v", fmt.Sprintf(chatImage, "AAAA"), "not JPEG, PNG, WebP, GIF, HEIC or AVIF"},
		{"v", fmt.Sprintf(chatImage, "?"), "not valid base64"},
		{"v", fmt.Sprintf(chatImage, pngOf(101, 1)), "crop it"},
		{"v", `{"type":"image_url","image_url":"` + mock.URL + `"}`, "--fetch-images"},
		{"v", `{"type":"image_url","image_url":"file:photo.png"}`, "must have the form"},
		{"v", `{"type":"input_image","file_id":"f"}`, "file_id is not supported"},
		{"v", strings.Repeat(small+",", 3) + small, "context_length_exceeded"},
		{"v", strings.Repeat(small+",", protocol.MaxImages) + small, "at most 100 images"},
		{"wide", flat(2400) + "," + flat(4096), "after resizing"},
	} {
		if w, _ := s.send(t, chat, "", asking(chat, c.model, c.parts)); !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("got %s, want %s", w.Body, c.want)
		}
	}
	_, first := s.send(t, responses, "", asking(responses, "v", small))
	w, next := s.send(t, responses, "",
		with(responses, fmt.Sprintf(`"model":"v","previous_response_id":%q`, at(first[0], "id"))))
	if cached, _ := at(next[0], "usage input_tokens_details cached_tokens").(float64); cached < 160 {
		t.Errorf("the image of the previous response is not reused: %s", w.Body)
	}
	w, _ = newServer(t).send(t, chat, "", asking(chat, "m", small))
	if !strings.Contains(w.Body.String(), "m takes no images") {
		t.Errorf("a text model answers %s", w.Body)
	}
}

func FuzzImageBytesCountsOnlyStrings(f *testing.F) {
	f.Add(`data:`, `"data":\`)
	f.Fuzz(func(t *testing.T, a, b string) {
		imageBytes([]byte(a))
		if n := imageBytes(encode([]any{a, b, make([]int, 1<<10), a})); n > len(encode([]string{a, b, a})) {
			t.Errorf("%d bytes count as images", n)
		}
	})
}
