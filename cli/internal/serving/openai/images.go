package openai

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/picture"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/protocol"
)

// MaxImageFileBytes limits the size of an image file.
const MaxImageFileBytes = picture.MaxBytes

// fetchTime limits the time that the downloads of one request take together.
const fetchTime = 20 * time.Second

// imageFields holds the fields of an image part, in any of the three APIs.
type imageFields struct {
	URL    imageSource `json:"image_url"`
	Source imageSource `json:"source"`
	Detail string      `json:"detail"`
	FileID string      `json:"file_id"` // is known only so that its refusal can give advice
}

// An imageSource decodes OpenAI's image_url or Anthropic's source. A string stands for the URL.
type imageSource struct {
	URL, Detail, Data string
	FileID            string `json:"file_id"`
}

func (s *imageSource) UnmarshalJSON(b []byte) error {
	type plain imageSource
	if b[0] == '{' {
		return json.Unmarshal(b, (*plain)(s))
	}
	return json.Unmarshal(b, &s.URL)
}

// image returns the content for an image part. Its source is the detail and the URL, with a space between them.
func (p part) image(param string) (string, error) {
	s := cmp.Or(p.URL, p.Source)
	s.Detail = cmp.Or(s.Detail, p.Detail, "auto")
	if s.Data != "" {
		s.URL = "data:;base64," + s.Data
	}
	if s.URL == "" {
		return "", invalid(param, "content of type %q needs a URL or base64 data; a file_id is not supported", p.Type)
	} else if !slices.Contains([]string{"auto", "low", "high", "original"}, s.Detail) {
		return "", invalid(param, "the detail of an image must be auto, low, high or original")
	}
	return chattemplate.Image(s.Detail + " " + s.URL), nil
}

func takesNoImages(model *catalogue.Entry) error {
	return invalid("model", "%s takes no images; send text, or use a model whose input_modalities include image",
		model.Name)
}

func tooManyImages(format string, args ...any) error {
	return &web.Error{Status: 400, Code: "context_length_exceeded", Message: fmt.Sprintf(format, args...) + "; send fewer"}
}

// An imageLoader adds images to one request.
type imageLoader struct {
	API
	*generation
	model    *catalogue.Entry
	request  *protocol.Request
	tokens   int
	fetching time.Duration
}

// addImages decodes the images of a plan, so that a faulty file never reaches a replica.
func (a API) addImages(r *http.Request, g *generation, model *catalogue.Entry, p plan) error {
	if _, err := a.caller(r); err != nil { // A key that has reached its cap gets no downloads or decoding.
		return err
	}
	ld := imageLoader{API: a, generation: g, model: model, request: &p.requests[0]}
	return ld.addAll(r.Context(), p.images)
}

// ImageContent returns what stands for the image in a data URL within the content of a chattemplate.Message.
func ImageContent(url string) string { return chattemplate.Image("auto " + url) }

// AddImages decodes images as the API does, for a caller that submits its own requests. The sources are the Images of a
// prepared conversation with ImageContent. The error is a *web.Error if an image is at fault.
func AddImages(ctx context.Context, model *catalogue.Entry, r *protocol.Request, sources []string) error {
	if model.Images == nil && len(sources) > 0 {
		return takesNoImages(model)
	}
	ld := imageLoader{templates: newTemplates(), generation: new(generation), model: model, request: r}
	return ld.addAll(ctx, sources)
}

func (ld *imageLoader) addAll(ctx context.Context, sources []string) error {
	if len(sources) > protocol.MaxImages {
		return tooManyImages("a request may have at most %d images", protocol.MaxImages)
	}
	for i, source := range sources {
		if err := ld.add(ctx, source); ctx.Err() != nil || errors.As(err, new(*web.Error)) {
			return cmp.Or(ctx.Err(), err)
		} else if err != nil {
			return &web.Error{Status: 400, Code: "invalid_image", Message: fmt.Sprintf("image %d: %v", i+1, err)}
		}
	}
	return nil
}

func (ld *imageLoader) open(ctx context.Context, url string) (*picture.File, error) {
	download, cancel := context.WithTimeout(ctx, fetchTime-ld.fetching)
	defer cancel()
	began := time.Now()
	data, err := picture.Load(download, url, ld.FetchImages)
	ld.fetching += time.Since(began)
	if err != nil {
		return nil, err
	}
	if !picture.IsHEIF(data) {
		return picture.Open(data)
	}
	if err := ld.templates.pixels.Acquire(ctx, picture.MaxPixels); err != nil {
		return nil, err
	}
	defer ld.templates.pixels.Release(picture.MaxPixels)
	return picture.OpenHEIF(ctx, data)
}

func (ld *imageLoader) add(ctx context.Context, source string) error {
	detail, url, _ := strings.Cut(source, " ")
	file, err := ld.open(ctx, url)
	if err != nil {
		return err
	}
	p, r := ld.model.Images, ld.request
	image := protocol.Image{Width: file.Width, Height: file.Height}
	image.LowDetail = detail == "low" && p.Method == imageproc.Tiles
	plan, err := p.Plan(file.Size, image.LowDetail)
	if err != nil {
		return err
	}
	size := file.Size
	if image.Resized = plan.First.Area() <= size.Area(); image.Resized {
		size = plan.First
	}
	r.Options.Images = append(r.Options.Images, image)
	switch ld.tokens += plan.Count() * plan.View.Over(p.Cell).Area(); {
	case ld.onlyCount:
		return nil
	case ld.tokens >= ld.model.Context:
		return tooManyImages("this model's maximum context length is %d tokens, and the images need at least %d",
			ld.model.Context, ld.tokens)
	case len(r.Pixels)+3*size.Area() > protocol.MaxPixelBytes:
		return tooManyImages("the pixels of the images exceed %d MiB after resizing", protocol.MaxPixelBytes>>20)
	}
	if err := ld.templates.pixels.Acquire(ctx, file.Cost()); err != nil {
		return err
	}
	defer ld.templates.pixels.Release(file.Cost())
	decoded, err := file.Decode()
	if err == nil {
		r.Pixels = append(r.Pixels, decoded.Resize(size, p.Filter).RGB...)
	}
	return err
}
