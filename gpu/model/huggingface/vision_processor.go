package huggingface

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/internal/vision"
)

const commonProcessor = `{"do_resize":true, "do_rescale":true, "rescale_factor":0.00392156862745098,
	"do_normalize":true, "image_mean":0.5, "image_std":0.5}`

// processorConfig holds the settings of an image processor, for all families.
type processorConfig struct {
	Resizes    toggle            `json:"do_resize"`
	Rescales   toggle            `json:"do_rescale"`
	Normalizes toggle            `json:"do_normalize"`
	Splits     toggle            `json:"do_image_splitting"`
	PanAndScan toggle            `json:"do_pan_and_scan"`
	Filter     *imageproc.Filter `json:"resample"` // nil is bilinear
	Factor     float64           `json:"rescale_factor"`
	Mean       perColour         `json:"image_mean"`
	Std        perColour         `json:"image_std"`
	Size       imageSize         `json:"size"`
	Tile       imageSize         `json:"max_image_size"`
	Patch      int               `json:"patch_size"`
	Pooling    int               `json:"pooling_kernel_size"`
	Merge      int               `json:"merge_size"`
	MaxTokens  int               `json:"max_soft_tokens"`
	MinPixels  int               `json:"min_pixels"`
	MaxPixels  int               `json:"max_pixels"`
}

// A toggle is a bool that null turns off, as None does in Python. A plain bool would keep its default.
type toggle bool

func (t *toggle) UnmarshalJSON(b []byte) error {
	*t = false
	return json.Unmarshal(b, (*bool)(t))
}

type imageSize struct {
	imageproc.Size
	Shortest int `json:"shortest_edge"`
	Longest  int `json:"longest_edge"`
}

// perColour decodes either three numbers or one for all colours.
type perColour [3]float64

func (p *perColour) UnmarshalJSON(b []byte) error {
	var list []float64
	if json.Unmarshal(b, &list) == nil && (len(list) == 3 || list == nil) {
		copy(p[:], list)
		return nil
	}
	err := json.Unmarshal(b, &p[0])
	p[1], p[2] = p[0], p[0]
	return err
}

// readProcessor returns nil if the repository has no image processor.
func readProcessor(read ReadFunc, family towerFamily) (*processorConfig, error) {
	var file struct {
		Settings json.RawMessage `json:"image_processor"`
	}
	_, err := read.decode("processor_config.json", maxConfigSize, &file)
	if err == nil && file.Settings == nil {
		_, err = read.decode("preprocessor_config.json", maxConfigSize, &file.Settings)
	}
	if err != nil || file.Settings == nil {
		return nil, err
	}
	p := new(processorConfig)
	if err := overlay(p, commonProcessor, family.processor, string(file.Settings)); err != nil {
		return nil, fmt.Errorf("the image processor: %w: %v", gguf.ErrFormat, err)
	}
	return p, nil
}

// apply completes a tower's config.
func (p *processorConfig) apply(c *vision.Config) error {
	to, fits, keys := &c.Processor, false, ""
	to.Filter = *cmp.Or(p.Filter, new(imageproc.Bilinear))
	switch c.Kind {
	case vision.Idefics3:
		to.Method = imageproc.Square
		to.Side = p.Tile.Longest
		to.LongestEdge = p.Size.Longest
		if p.Splits {
			to.Method = imageproc.Tiles
		}
		fits, keys = to.Side == c.Positions*c.Patch && p.Size.Area() == 0, "size or max_image_size"
	case vision.Gemma3:
		to.Method, to.Side = imageproc.Square, p.Size.Width
		fits = to.Side == c.Positions*c.Patch && p.Size == imageSize{Size: imageproc.Size{Width: to.Side, Height: to.Side}}
		keys = "size"
	case vision.Gemma4:
		to.Method, to.MaxPixels = imageproc.Fill, p.MaxTokens*to.Cell*to.Cell
		fits, keys = p.Patch == c.Patch && p.Patch*p.Pooling == to.Cell, "patch_size or pooling_kernel_size"
	case vision.Qwen35:
		to.Method = imageproc.Nearest
		to.MinPixels, to.MaxPixels = cmp.Or(p.MinPixels, p.Size.Shortest), cmp.Or(p.MaxPixels, p.Size.Longest)
		fits, keys = p.Patch == c.Patch && p.Patch*p.Merge == to.Cell, "patch_size or merge_size"
	}
	p.normalization(c)
	switch {
	case !fits:
		return fmt.Errorf("%s does not fit vision_config", keys)
	case bool(!p.Resizes || p.PanAndScan):
		return errors.New("do_resize must be on, and do_pan_and_scan off")
	case to.Filter < imageproc.Lanczos || to.Filter > imageproc.Bicubic:
		return fmt.Errorf("resample is %d, want 1, 2 or 3", to.Filter)
	case bool(p.Normalizes) && min(p.Std[0], p.Std[1], p.Std[2]) <= 0:
		return errors.New("image_std must be positive")
	}
	return nil
}

func (p *processorConfig) normalization(c *vision.Config) {
	for i := range c.Scale {
		scale, offset := 1.0, 0.0
		if p.Rescales {
			scale = p.Factor
		}
		if p.Normalizes {
			scale, offset = scale/p.Std[i], -p.Mean[i]/p.Std[i]
		}
		if c.Kind == vision.Gemma4 { // Its tower maps the pixels from [0, 1] to [-1, 1].
			scale, offset = 2*scale, 2*offset-1
		}
		c.Scale[i], c.Offset[i] = scale, offset
	}
}
