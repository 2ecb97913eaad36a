package openai

import (
	"bytes"
	"mime/multipart"
	"net/http/httptest"
	"strings"
	"testing"

	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// hum returns a WAV file with 8-bit samples at 16 kHz, and without a size.
func hum(seconds int) string {
	return "RIFF\x00\x00\x00\x00WAVE" +
		"fmt \x10\x00\x00\x00\x01\x00\x01\x00\x80\x3e\x00\x00\x80\x3e\x00\x00\x01\x00\x08\x00" +
		"data\x00\x00\x00\x00" + strings.Repeat("\x81", seconds*pipeline.SampleRate)
}

// upload sends a form whose fields are given as names and values in turn.
func (s *taskServer) upload(route string, fields ...string) *httptest.ResponseRecorder {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for i := 0; i < len(fields); i += 2 {
		form.WriteField(fields[i], fields[i+1])
	}
	form.WriteField("model", "whisper")
	form.Close()
	return s.do("POST /v1/audio/"+route, &body, "Content-Type", form.FormDataContentType())
}

// dictate replaces the model's transcripts with the given ones, in a cycle.
func (s *taskServer) dictate(windows ...protocol.Transcript) {
	next := 0
	tamper := func(r *protocol.Reply) error {
		for i := range r.Events {
			r.Events[i].Text = protocol.EncodeResult(protocol.Result{Transcript: windows[next%len(windows)]})
			next++
		}
		return nil
	}
	s.tamper.Store(&tamper)
}

func TestSilenceGivesNoWordsAndCostsNothing(t *testing.T) {
	s := newTaskServer(t)
	s.dictate(protocol.Transcript{Samples: pipeline.SampleRate, Segments: []protocol.Segment{{Text: "you"}}})
	silence := hum(0) + strings.Repeat("\x80", 35*pipeline.SampleRate)
	got := s.conforms(t, "Transcript",
		s.upload("transcriptions", "file", silence, "response_format", "verbose_json").Body.String())
	if at(got, "text") != "" || at(got, "duration") != 35.0 || at(got, "usage cost") != 0.0 {
		t.Errorf("got %v", got)
	}
}

func TestInvalidUploads(t *testing.T) {
	s := newTaskServer(t)
	for want, fields := range map[string][]string{
		"an audio file is required": {},
		"only one file":             {"file", "", "file", ""},
		"not WAV, MP3, FLAC":        {"file", "text"},
		"contains no audio":         {"file", hum(0)},
		"temperature: must be":      {"file", "", "temperature", "NaN"},
		"response_format: must be":  {"file", "", "response_format", "xml"},
		"only segment":              {"file", "", "timestamp_granularities[]", "word"},
		"stream: is not supported":  {"file", "", "stream", "true"},
		"no language":               {"file", hum(1), "language", "xx"},
		"exceeds 16 KiB":            {"prompt", strings.Repeat("a", maxFieldSize+1)},
		"fewer than 64 fields":      strings.Fields(strings.Repeat("a b ", maxFields)),
	} {
		if w := s.upload("transcriptions", fields...); w.Code != 400 || !strings.Contains(w.Body.String(), want) {
			t.Errorf("got %d %s, want %s", w.Code, w.Body, want)
		}
	}
}
