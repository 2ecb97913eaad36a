//go:build slow

package openai

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// Slow: it transcribes a long recording once for each format.
func TestLongAudioInEveryFormat(t *testing.T) {
	const second = pipeline.SampleRate
	s := newTaskServer(t)
	got := s.conforms(t, "Transcript",
		s.upload("translations", "file", hum(1), "response_format", "verbose_json").Body.String())
	if at(got, "duration") != 1.0 || at(got, "task") != "translate" || at(got, "usage cost") == 0.0 {
		t.Errorf("got %v", got)
	}
	s.dictate(
		protocol.Transcript{Samples: 28 * second, Segments: []protocol.Segment{{End: 28 * second, Text: " One."}}},
		protocol.Transcript{Samples: 7 * second, Segments: []protocol.Segment{
			{Start: second / 2, End: 6 * second, Text: " 1\n\n< 2"},
		}})
	for format, want := range map[string]string{
		"text": "One. 1\n\n< 2\n",
		"json": `"seconds":35`,
		"srt":  "1\n00:00:00,000 --> 00:00:28,000\nOne.\n\n2\n00:00:28,500 --> 00:00:34,000\n1 < 2\n\n",
		"vtt":  "WEBVTT\n\n00:00:00.000 --> 00:00:28.000\nOne.\n\n00:00:28.500 --> 00:00:34.000\n1 &lt; 2\n\n",

		"verbose_json": `{"id":1,"seek":2800,"start":28.5,"end":34,`,
	} {
		w := s.upload("transcriptions", "file", hum(35), "response_format", format)
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("got %q, want %q", w.Body, want)
		}
	}
	s.dictate(protocol.Transcript{Samples: 0})
	if w := s.upload("transcriptions", "file", hum(1)); w.Code != 503 {
		t.Errorf("got %d %s from a replica that makes no progress", w.Code, w.Body)
	}
}
