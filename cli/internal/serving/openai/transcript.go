package openai

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"

	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// A transcript joins the windows of a recording.
type transcript struct {
	format   string
	request  protocol.Speech // without the audio
	samples  int             // transcribed so far
	language string          // of the latest window
	segments []segment
	used     taskUsage
}

// A segment has the fields of OpenAI's verbose_json. Its times are in seconds, and Seek is the start of its window in
// hundredths of a second.
type segment struct {
	ID          int     `json:"id"`
	Seek        int     `json:"seek"`
	Start       float64 `json:"start"`
	End         float64 `json:"end"`
	Text        string  `json:"text"`
	Tokens      []int32 `json:"tokens"`
	Temperature float32 `json:"temperature"`
	Logprob     float32 `json:"avg_logprob"`
	Compression float32 `json:"compression_ratio"`
	NoSpeech    float32 `json:"no_speech_prob"`
}

func seconds(samples int) float64 {
	return math.Round(1000*float64(samples)/pipeline.SampleRate) / 1000
}

// add appends the next window. The first window with speech decides the language of all later ones.
func (t *transcript) add(part protocol.Transcript) {
	for _, s := range part.Segments {
		if strings.TrimSpace(s.Text) == "" {
			continue
		}
		t.request.Language = cmp.Or(t.request.Language, part.Language)
		t.segments = append(t.segments, segment{
			ID: len(t.segments), Seek: 100 * t.samples / pipeline.SampleRate, Start: seconds(t.samples + s.Start),
			End: seconds(t.samples + s.End), Text: s.Text, Tokens: append([]int32{}, s.Tokens...),
			Temperature: part.Temperature, Logprob: part.Logprob, Compression: part.Compression,
			NoSpeech: part.NoSpeech,
		})
	}
	t.samples, t.language = t.samples+part.Samples, part.Language
}

func (t *transcript) text() string {
	var b strings.Builder
	for _, s := range t.segments {
		b.WriteString(s.Text)
	}
	return strings.TrimSpace(b.String())
}

func (t *transcript) write(w http.ResponseWriter) {
	duration := seconds(t.samples)
	body := object{
		"text":  t.text(),
		"usage": object{"type": "duration", "seconds": math.Ceil(duration), "cost": t.used.cost.Credits()},
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	switch t.format {
	case "text":
		fmt.Fprintln(w, t.text())
	case "srt":
		for i, s := range t.segments {
			fmt.Fprintf(w, "%d\n%s\n\n", i+1, s.cue(',', strings.NewReplacer("-->", "->")))
		}
	case "vtt":
		w.Header().Set("Content-Type", "text/vtt; charset=utf-8")
		io.WriteString(w, "WEBVTT\n\n")
		for _, s := range t.segments {
			fmt.Fprintf(w, "%s\n\n", s.cue('.', strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")))
		}
	case "verbose_json":
		body["language"], body["duration"], body["segments"] = t.language, duration, append([]segment{}, t.segments...)
		body["task"] = "transcribe"
		if t.request.Translate {
			body["task"] = "translate"
		}
		fallthrough
	default:
		web.JSON(w, 200, body)
	}
}

// cue returns the two lines of a subtitle. SubRip and WebVTT differ in the decimal mark, and in what the text may hold.
func (s segment) cue(mark rune, escape *strings.Replacer) string {
	stamp := func(seconds float64) string {
		ms := int(math.Round(1000 * seconds))
		return fmt.Sprintf("%02d:%02d:%02d%c%03d", ms/3600_000, ms/60_000%60, ms/1000%60, mark, ms%1000)
	}
	return stamp(s.Start) + " --> " + stamp(s.End) + "\n" + escape.Replace(strings.Join(strings.Fields(s.Text), " "))
}
