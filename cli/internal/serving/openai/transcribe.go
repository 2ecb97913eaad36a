package openai

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/internal/serving/internal/audio"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/delay"
)

const sampleSize = 2 // bytes

func (a API) transcribe(w http.ResponseWriter, r *http.Request) error { return a.speech(w, r, false) }

func (a API) translate(w http.ResponseWriter, r *http.Request) error { return a.speech(w, r, true) }

func (a API) speech(w http.ResponseWriter, r *http.Request, translate bool) error {
	var form upload
	defer form.close()
	if err := form.read(w, r); err != nil {
		return err
	}
	err := a.refuseUnused(unusedValues(form.Values,
		"model", "language", "prompt", "temperature", "response_format", "timestamp_granularities[]", "stream"))
	if err != nil {
		return err
	}
	model := form.Get("model")
	if _, err := a.modelFor(r, model, pipeline.Transcription); err != nil {
		return err
	}
	t, err := newTranscript(form, translate)
	if err != nil {
		return err
	}
	if err := audio.CheckWhole(form.file, pipeline.SampleRate); err != nil {
		return invalid("file", "%v", err)
	}
	samples, err := audio.NewReader(form.file, pipeline.SampleRate)
	if err != nil {
		return invalid("file", "%v", err)
	}
	defer samples.Close()
	if err := a.transcribeWindows(r, model, t, samples); err != nil {
		return err
	}
	t.write(w)
	return nil
}

func newTranscript(form upload, translate bool) (*transcript, error) {
	t := &transcript{format: cmp.Or(form.Get("response_format"), "json")}
	temperature, err := strconv.ParseFloat(cmp.Or(form.Get("temperature"), "0"), 32)
	stream, _ := strconv.ParseBool(form.Get("stream"))
	switch {
	case err != nil || !(temperature >= 0 && temperature <= 1):
		return nil, invalid("temperature", "must be between 0 and 1")
	case !slices.Contains([]string{"json", "text", "verbose_json", "srt", "vtt"}, t.format):
		return nil, invalid("response_format", "must be json, text, verbose_json, srt or vtt")
	case slices.ContainsFunc(form.Values["timestamp_granularities[]"], func(g string) bool { return g != "segment" }):
		return nil, invalid("timestamp_granularities", "only segment is supported")
	case stream:
		return nil, invalid("stream", "is not supported for audio")
	}
	t.request = protocol.Speech{
		Language: strings.ToValidUTF8(strings.ToLower(form.Get("language")), "?"), Translate: translate,
		Prompt: strings.ToValidUTF8(form.Get("prompt"), "\uFFFD"), Temperature: float32(temperature),
	}
	return t, nil
}

// transcribeWindows sends the audio to the model 30 seconds at a time. Each window starts where the last complete
// segment of the previous one ended, so that no word is cut in two.
func (a API) transcribeWindows(r *http.Request, model string, t *transcript, samples io.Reader) error {
	window, filled := make([]byte, sampleSize*pipeline.Window), 0
	for {
		n, err := io.ReadFull(samples, window[filled:])
		switch filled += n; {
		case err != nil && err != io.EOF && err != io.ErrUnexpectedEOF:
			return invalid("file", "%v", err)
		case filled == 0 && t.samples == 0:
			return invalid("file", "it contains no audio")
		case filled == 0:
			return nil
		case r.Context().Err() != nil:
			return r.Context().Err()
		case isSilent(window[:filled]):
			t.samples, filled = t.samples+filled/sampleSize, 0
			continue
		}
		q := t.request
		q.PCM = window[:filled]
		results, err := a.run(r, model, &t.used, protocol.Task{Speech: &q})
		// A request that has been admitted and paid for in part waits for room in the queue.
		for errors.Is(err, replica.ErrFull) && t.samples > 0 && r.Context().Err() == nil {
			delay.Sleep(r.Context(), 100*time.Millisecond)
			results, err = a.run(r, model, &t.used, protocol.Task{Speech: &q})
		}
		if err != nil {
			return err
		}
		part := results[0].Transcript
		if !isValid(part, filled/sampleSize) {
			return errInvalidResult
		}
		t.add(part)
		filled = copy(window, window[sampleSize*part.Samples:filled])
	}
}

// isSilent reports whether no sample exceeds -66 dBFS, which leaves room for dither. Whisper invents words for such
// audio.
func isSilent(pcm []byte) bool {
	const limit = 16
	for sample := range slices.Chunk(pcm, sampleSize) {
		if x := int16(binary.LittleEndian.Uint16(sample)); x < -limit || x > limit {
			return false
		}
	}
	return true
}

// isValid checks a replica's transcript of a window with the given number of samples.
func isValid(t protocol.Transcript, samples int) bool {
	const step, maxSize = pipeline.SampleRate / 50, 64 << 10 // Timestamps are 20 ms apart.
	size := len(t.Language)
	for _, s := range t.Segments {
		size += 64 + len(s.Text) + 4*len(s.Tokens)
		if s.Start < 0 || s.End < s.Start || s.End > samples {
			return false
		}
	}
	return t.Samples >= min(step, samples) && t.Samples <= samples && size <= maxSize &&
		finite(t.Temperature, t.Logprob, t.Compression, t.NoSpeech)
}
