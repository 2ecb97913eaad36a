package servecmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/filebatch"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// itemRequests turns the items of `meshctl batch` into requests of the API, so that both give the same results.
type itemRequests struct {
	model    catalogue.Entry
	api      openai.Local
	waiting  chan string // receives the reason whenever a request must wait for the mesh
	rejected chan string // receives each item that a safety checker has rejected

	prompt, system, language string
	temperature              float64
	maxTokens                int
	truncate                 bool

	image  protocol.ImageRequest // without a prompt
	folder string                // for the images
}

func newItemRequests(c *cli.Context, model catalogue.Entry) (*itemRequests, error) {
	r := &itemRequests{
		model: model, waiting: make(chan string), rejected: make(chan string),
		prompt: c.String("prompt"), system: c.String("system"),
		language: c.String("language"), temperature: c.Float64("temperature"), maxTokens: c.Int("max-tokens"),
		truncate: c.Bool("truncate"),
	}
	own := map[pipeline.Task][]string{
		catalogue.Generation: {"column", "system", "temperature", "max-tokens"}, pipeline.Rerank: {"column", "truncate"},
		pipeline.Embedding: {"column", "truncate"}, pipeline.Transcription: {"language", "temperature"},
		pipeline.Images: {"column", "truncate", "size", "steps", "guidance", "negative-prompt", "seed"},
	}[model.Task()]
	switch {
	case own == nil:
		return nil, term.Usage("idlemesh.map in Python, or meshctl submit MODEL.onnx",
			"batch: %s takes tensors, not texts or recordings", model.Name)
	case model.Task() == pipeline.Rerank && r.prompt == "":
		return nil, term.Usage("", "batch: a reranker needs a query; pass it with --prompt")
	case !(r.temperature >= 0 && r.temperature <= 2) || r.maxTokens < 0 || c.Int("max-replicas") < 1:
		return nil, term.Usage("",
			"batch: --temperature must be between 0 and 2, and --max-tokens and --max-replicas positive")
	}
	if slices.Contains(own, "column") {
		own = append(own, "encoding")
	}
	for _, flag := range []string{
		"column", "encoding", "system", "temperature", "max-tokens", "truncate", "language",
		"size", "steps", "guidance", "negative-prompt", "seed",
	} {
		if c.IsSet(flag) && !slices.Contains(own, flag) {
			return nil, term.Usage("", "batch: --%s does not apply to %s, whose task is %s", flag, model.Name, model.Task())
		}
	}
	_, err := readReplicaFlags(c)
	if err == nil && model.Task() == pipeline.Images {
		r.image, err = readImageFlags(c, model.Pipeline.Image)
	}
	return r, err
}

// settings describes what a result depends on. It leaves out truncation, so that a second run can add that flag for
// the texts that were refused.
func (r *itemRequests) settings() string {
	if r.model.Task() == pipeline.Images {
		q := r.image
		return fmt.Sprintf("%q %dx%d %d %g %d", []string{r.model.Name, r.model.Hash, r.prompt, q.NegativePrompt},
			q.Width, q.Height, q.Steps, q.Guidance, q.Seed)
	}
	pooling := ""
	if r.model.Pipeline != nil {
		pooling = r.model.Pipeline.Pooling
	}
	return fmt.Sprintf("%q %g %d", []string{r.model.Name, r.model.Hash, pooling, r.prompt, r.system, r.language},
		r.temperature, r.maxTokens)
}

func (r *itemRequests) batchModel(replicas int) filebatch.Model {
	const textsPerTask = 32
	send, group := r.encode, textsPerTask
	switch r.model.Task() {
	case catalogue.Generation:
		send, group = r.generate, 1
	case pipeline.Transcription:
		send, group = r.transcribe, 1
	case pipeline.Images:
		send, group = r.generateImage, 1
	}
	call := func(ctx context.Context, items []filebatch.Item) ([]filebatch.Result, error) {
		for ; ctx.Err() == nil; delay.Sleep(ctx, time.Second) {
			results, err := send(ctx, items)
			switch refusal, refused := errors.AsType[*web.Error](err); {
			case refused && (refusal.Status == 400 || refusal.Status == 413):
				return nil, filebatch.Refusal(refusal.Message)
			case wire.Is(err, wire.NoMatch):
				return nil, fmt.Errorf("batch: %w", err)
			case errors.Is(err, replica.ErrNoNode) || wire.Is(err, wire.Unavailable):
				r.waiting <- err.Error()
			case !errors.Is(err, replica.ErrFull):
				return results, err
			}
		}
		return nil, ctx.Err()
	}
	return filebatch.Model{Call: call, Group: group, Parallel: replicas*r.model.Batch + 1}
}

func (r *itemRequests) post(ctx context.Context, route string, request map[string]any, response any) error {
	request["model"] = r.model.Name
	handover.Report(ctx, "request", route, request)
	body, err := json.Marshal(request)
	if err == nil {
		body, err = r.api.Post(ctx, route, "application/json", bytes.NewReader(body))
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// encode returns embeddings or a reranker's scores.
func (r *itemRequests) encode(ctx context.Context, items []filebatch.Item) ([]filebatch.Result, error) {
	texts, prefix := make([]string, len(items)), r.prompt
	route, request := "/v1/embeddings", map[string]any{"input": texts}
	if r.model.Task() == pipeline.Rerank {
		route, request, prefix = "/v1/rerank", map[string]any{"query": r.prompt, "documents": texts}, ""
	}
	for i, item := range items {
		texts[i] = prefix + item.Text
	}
	request["truncate"] = r.truncate
	var response struct {
		Data, Results []struct {
			Index int
			filebatch.Result
		}
	}
	results, err := make([]filebatch.Result, len(items)), r.post(ctx, route, request, &response)
	for _, entry := range append(response.Data, response.Results...) {
		results[entry.Index] = entry.Result
	}
	return results, err
}

func (r *itemRequests) generate(ctx context.Context, items []filebatch.Item) ([]filebatch.Result, error) {
	var messages []map[string]any
	if r.system != "" {
		messages = append(messages, map[string]any{"role": "system", "content": r.system})
	}
	user := map[string]any{"role": "user", "content": strings.TrimSpace(r.prompt + "\n\n" + items[0].Text)}
	if path := items[0].Path; path != "" {
		content, err := imageContent(cmp.Or(r.prompt, defaultImagePrompt), path)
		if err != nil {
			return nil, filebatch.Refusal(err.Error())
		}
		user["content"] = content
	}
	request := map[string]any{"messages": append(messages, user), "temperature": r.temperature}
	if r.maxTokens > 0 {
		request["max_tokens"] = r.maxTokens
	}
	var response struct {
		Choices [1]struct {
			Finish  string `json:"finish_reason"`
			Message struct {
				Content   string
				Reasoning string `json:"reasoning_content"`
			}
		}
	}
	err := r.post(ctx, "/v1/chat/completions", request, &response)
	choice := response.Choices[0]
	result := filebatch.Result{Text: &choice.Message.Content, Reasoning: choice.Message.Reasoning, Finish: choice.Finish}
	return []filebatch.Result{result}, err
}

func (r *itemRequests) transcribe(ctx context.Context, items []filebatch.Item) ([]filebatch.Result, error) {
	file, err := os.Open(items[0].Path)
	if err != nil {
		return nil, filebatch.Refusal(err.Error())
	}
	defer file.Close()
	// The form's last field is written empty, and the file is streamed in its place.
	var frame bytes.Buffer
	form := multipart.NewWriter(&frame)
	fields := [][2]string{
		{"model", r.model.Name}, {"response_format", "verbose_json"}, {"language", r.language}, {"prompt", r.prompt},
		{"temperature", fmt.Sprint(r.temperature)}, {"file", ""},
	}
	handover.Report(ctx, "request", fields)
	for _, field := range fields {
		_ = form.WriteField(field[0], field[1]) // Writes to a buffer cannot fail.
	}
	head := io.LimitReader(&frame, int64(frame.Len()))
	_ = form.Close()
	upload := io.MultiReader(head, file, &frame)
	body, err := r.api.Post(ctx, "/v1/audio/transcriptions", form.FormDataContentType(), upload)
	if err != nil {
		return nil, err
	}
	results := make([]filebatch.Result, 1)
	return results, json.Unmarshal(body, &results[0])
}
