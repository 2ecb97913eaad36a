package openai

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"

	"idlemesh/cli/internal/serving/web"
)

// A Client calls an OpenAI-compatible server at a base URL.
type Client struct{ URL, Key string }

// An Answer is a finished chat completion.
type Answer struct {
	Text        string `json:"text"`
	Reasoning   string `json:"reasoning,omitempty"`
	Finish      string `json:"finish_reason"`
	Fingerprint string `json:"system_fingerprint"`
	Usage       struct {
		Prompt     int     `json:"prompt_tokens"`
		Completion int     `json:"completion_tokens"`
		Cost       float64 `json:"cost"`
	} `json:"usage"`
}

// Chat sends a streaming chat request with the given fields, and calls onText with each piece of the reply. API
// errors have the type *web.Error.
func (c Client) Chat(ctx context.Context, fields map[string]any, onText func(string)) (Answer, error) {
	body := object{"stream": true, "stream_options": object{"include_usage": true}}
	maps.Copy(body, fields)
	b, err := json.Marshal(body)
	if err != nil {
		return Answer{}, err
	}
	q, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(c.URL, "/")+"/chat/completions",
		bytes.NewReader(b))
	if err != nil {
		return Answer{}, err
	}
	q.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + c.Key}}
	r, err := http.DefaultClient.Do(q)
	if err != nil {
		return Answer{}, err
	}
	defer r.Body.Close()
	return readAnswer(r, onText)
}

func readAnswer(r *http.Response, onText func(string)) (a Answer, err error) {
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		data := strings.TrimPrefix(lines.Text(), "data: ")
		if data == "[DONE]" {
			_, _ = io.CopyN(io.Discard, r.Body, 64) // Draining the body lets the connection be reused.
			return a, nil
		}
		chunk := struct {
			*Answer
			Error   *web.Error
			Choices []struct {
				Delta struct {
					Content   string
					Reasoning string `json:"reasoning_content"`
				}
				Finish string `json:"finish_reason"`
			}
		}{Answer: &a}
		if json.Unmarshal([]byte(data), &chunk) == nil && chunk.Error != nil {
			chunk.Error.Status = r.StatusCode
			return a, chunk.Error
		}
		for _, c := range chunk.Choices {
			a.Text, a.Reasoning, a.Finish = a.Text+c.Delta.Content, a.Reasoning+c.Delta.Reasoning, c.Finish
			onText(c.Delta.Content)
		}
	}
	if r.StatusCode != http.StatusOK {
		return a, fmt.Errorf("the server returned %s", r.Status)
	}
	return a, errors.New("the response ended unexpectedly")
}
