package openai

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/picture"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// CodeRejectedImage is the error code for an image that a model's safety checker has flagged.
const CodeRejectedImage = "content_policy_violation"

const (
	maxGenerated = 10        // images in a request, as in OpenAI's API
	maxSeed      = 1<<53 - 1 // JavaScript cannot hold a larger integer.
)

// An imageRequest has the fields of OpenAI's API, and the settings of a pipeline. Steps and guidance also go by the
// names that they have in diffusers.
type imageRequest struct {
	Model          string `json:"model"`
	Prompt         string `json:"prompt"`
	N              *int   `json:"n"`
	Size           string `json:"size"`
	ResponseFormat string `json:"response_format"`
	OutputFormat   string `json:"output_format"`
	Stream         bool   `json:"stream"`

	NegativePrompt string   `json:"negative_prompt"`
	Truncate       bool     `json:"truncate"`
	Seed           *int64   `json:"seed"`
	Steps          *int     `json:"steps"`
	InferenceSteps *int     `json:"num_inference_steps"`
	Guidance       *float64 `json:"guidance"`
	GuidanceScale  *float64 `json:"guidance_scale"`
}

func (q imageRequest) check() error {
	switch {
	case strings.TrimSpace(q.Prompt) == "":
		return invalid("prompt", "a text is required")
	case q.N != nil && (*q.N < 1 || *q.N > maxGenerated):
		return invalid("n", "must be between 1 and %d", maxGenerated)
	case q.ResponseFormat != "" && q.ResponseFormat != "b64_json" && q.ResponseFormat != "url":
		return invalid("response_format", "must be b64_json or url")
	case q.OutputFormat != "" && q.OutputFormat != "png":
		return invalid("output_format", "only png is supported")
	case q.Stream:
		return invalid("stream", "is not supported for images; omit it")
	case q.Seed != nil && (*q.Seed < 0 || *q.Seed > maxSeed-maxGenerated):
		return invalid("seed", "must be between 0 and %d; omit it for a random one", maxSeed-maxGenerated)
	case q.Steps != nil && q.InferenceSteps != nil:
		return invalid("steps", "cannot be combined with num_inference_steps")
	case q.Guidance != nil && q.GuidanceScale != nil:
		return invalid("guidance", "cannot be combined with guidance_scale")
	}
	return nil
}

// tasks returns one task for each image. Their seeds are consecutive.
func (q imageRequest) tasks(spec *pipeline.ImageSpec) (tasks []protocol.Task, _ error) {
	if err := q.check(); err != nil {
		return nil, err
	}
	first, err := spec.Request(pipeline.ImageSettings{
		Size: q.Size, Steps: cmp.Or(q.Steps, q.InferenceSteps), Guidance: cmp.Or(q.Guidance, q.GuidanceScale),
	})
	first.Prompt, first.NegativePrompt = q.Prompt, q.NegativePrompt
	if refused, ok := errors.AsType[*pipeline.SettingError](cmp.Or(err, spec.Check(first))); ok {
		return nil, invalid(refused.Setting, "%s", refused.Reason)
	}
	first.Seed = uint64(*cmp.Or(q.Seed, new(int64(rand.Int32()))))
	for i := range *cmp.Or(q.N, new(1)) {
		image := first
		image.Seed += uint64(i)
		tasks = append(tasks, protocol.Task{Image: &image, WholePrompts: !q.Truncate})
	}
	return tasks, nil
}

func (a API) generateImages(w http.ResponseWriter, r *http.Request) error {
	var q imageRequest
	if err := a.read(w, r, &q); err != nil {
		return err
	}
	model, err := a.modelFor(r, q.Model, pipeline.Images)
	if err != nil {
		return err
	}
	if model.Pipeline.Image == nil {
		return errors.New("the model's entry lists no sizes; add the model again")
	}
	tasks, err := q.tasks(model.Pipeline.Image)
	if err != nil {
		return err
	}
	var used taskUsage
	results, err := a.run(r, q.Model, &used, tasks...)
	if err != nil {
		return err
	}
	var images []object
	for i, result := range results {
		file, err := encodeImage(model, *tasks[i].Image, result.Image)
		if err != nil {
			return err
		}
		images = append(images, q.describe(file, tasks[i].Image.Seed))
	}
	web.JSON(w, 200, object{
		"created": time.Now().Unix(), "data": images, "output_format": "png",
		"usage": object{
			"input_tokens": used.tokens, "input_tokens_details": object{"text_tokens": used.tokens, "image_tokens": 0},
			"output_tokens": 0, "total_tokens": used.tokens, "cost": used.cost.Credits(),
		},
	})
	return nil
}

// describe returns an item of the response. The server stores no image, so a URL holds the file itself.
func (q imageRequest) describe(file []byte, seed uint64) object {
	encoded := base64.StdEncoding.EncodeToString(file)
	if q.ResponseFormat == "url" {
		return object{"url": "data:image/png;base64," + encoded, "seed": seed}
	}
	return object{"b64_json": encoded, "seed": seed}
}

// encodeImage returns the PNG file of a replica's result.
func encodeImage(model *catalogue.Entry, q protocol.ImageRequest, p *protocol.ImageResult) ([]byte, error) {
	switch {
	case p == nil || len(p.RGB) != 3*q.Width*q.Height:
		return nil, errInvalidResult
	case p.Flagged:
		return nil, &web.Error{
			Status: 400, Code: CodeRejectedImage,
			Message: fmt.Sprintf("the model's safety checker has rejected the image with the seed %d; "+
				"change the prompt or the seed", q.Seed),
		}
	}
	if p.Notes.NegativeUnused {
		q.NegativePrompt = ""
	}
	return picture.EncodePNG(q.Width, q.Height, p.RGB, "parameters", imageParameters(model, q)), nil
}

// imageParameters describes an image in the form that the Stable Diffusion web UI has made common.
func imageParameters(model *catalogue.Entry, q protocol.ImageRequest) string {
	text := q.Prompt + "\n"
	if q.NegativePrompt != "" {
		text += "Negative prompt: " + q.NegativePrompt + "\n"
	}
	return text + fmt.Sprintf("Steps: %d, CFG scale: %g, Seed: %d, Size: %dx%d, Model hash: %.10s, Model: %s",
		q.Steps, q.Guidance, q.Seed, q.Width, q.Height, model.Hash, model.Name)
}
