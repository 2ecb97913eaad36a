package imagegen

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/model/protocol"
)

// These are the limits of every export.
const (
	MaxGuidance    = 100
	MaxPromptBytes = 32 << 10
	maxSide        = 4096
	maxChoices     = 1024 // of sizes, and of numbers of steps
)

// A Spec lists the settings that an export accepts. Its JSON field names are also a stored format.
type Spec struct {
	// Sizes holds each size as WIDTHxHEIGHT. The first is the default.
	Sizes []string `json:"sizes"`
	// Steps holds each number of steps, in ascending order.
	Steps        []int   `json:"steps"`
	DefaultSteps int     `json:"default_steps"`
	Guidance     float64 `json:"default_guidance"`
	// FixedGuidance says that the default is the only guidance scale.
	FixedGuidance bool `json:"fixed_guidance"`
	SafetyChecker bool `json:"safety_checker"`
}

// ParseSize reads a size such as 1024x768.
func ParseSize(size string) (width, height int, err error) {
	left, right, _ := strings.Cut(strings.ToLower(strings.ReplaceAll(size, "×", "x")), "x")
	width, errWidth := strconv.Atoi(strings.TrimSpace(left))
	height, errHeight := strconv.Atoi(strings.TrimSpace(right))
	if errWidth != nil || errHeight != nil || min(width, height) < 1 || max(width, height) > maxSide {
		return 0, 0, fmt.Errorf("%.40q is not a size such as 1024x768, with at most %d pixels a side", size, maxSide)
	}
	return width, height, nil
}

func (s *Spec) check() error {
	if len(s.Sizes) == 0 || max(len(s.Sizes), len(s.Steps)) > maxChoices {
		return errors.New("the export lists no size, or too many settings")
	}
	for _, size := range s.Sizes {
		if _, _, err := ParseSize(size); err != nil {
			return err
		}
	}
	return s.Check(s.Default())
}

// Default returns the request with the export's default settings.
func (s *Spec) Default() protocol.ImageRequest {
	q := protocol.ImageRequest{Steps: s.DefaultSteps, Guidance: s.Guidance}
	if len(s.Sizes) > 0 {
		q.Width, q.Height, _ = ParseSize(s.Sizes[0]) // Check refuses the zeros of an invalid size.
	}
	return q
}

// Settings holds what a client has chosen. An empty or nil field means the default.
type Settings struct {
	Size     string
	Steps    *int
	Guidance *float64
}

// A SettingError refuses one setting, and says which values the export has.
type SettingError struct {
	// Setting is size, steps, guidance, prompt or negative_prompt.
	Setting, Reason string
}

func (e *SettingError) Error() string { return e.Setting + ": " + e.Reason }

// Request returns the request for some settings, without its texts and its seed. The error is a *SettingError.
func (s *Spec) Request(chosen Settings) (q protocol.ImageRequest, err error) {
	q = s.Default()
	if chosen.Size != "" && chosen.Size != "auto" {
		if q.Width, q.Height, err = ParseSize(chosen.Size); err != nil {
			return q, &SettingError{"size", fmt.Sprintf("%v; the model has %s", err, strings.Join(s.Sizes, ", "))}
		}
	}
	if chosen.Steps != nil {
		q.Steps = *chosen.Steps
	}
	if chosen.Guidance != nil {
		q.Guidance = *chosen.Guidance
	}
	return q, s.Check(q)
}

// Check returns a *SettingError if the export cannot answer a request.
func (s *Spec) Check(q protocol.ImageRequest) error {
	const again = "; others need a new export"
	switch size := fmt.Sprintf("%dx%d", q.Width, q.Height); {
	case !slices.Contains(s.Sizes, size) || min(q.Width, q.Height) < 1:
		return &SettingError{"size", fmt.Sprintf("the model has %s, not %s%s", strings.Join(s.Sizes, ", "), size, again)}
	case !slices.Contains(s.Steps, q.Steps):
		return &SettingError{"steps", fmt.Sprintf("the model takes %s, not %d%s", s.StepsText(), q.Steps, again)}
	case s.FixedGuidance && q.Guidance != s.Guidance:
		return &SettingError{"guidance", fmt.Sprintf("the model takes only %g; omit it", s.Guidance)}
	case !(q.Guidance >= 0 && q.Guidance <= MaxGuidance):
		return &SettingError{"guidance", fmt.Sprintf("must be between 0 and %d", MaxGuidance)}
	}
	for _, text := range [][2]string{{"prompt", q.Prompt}, {"negative_prompt", q.NegativePrompt}} {
		if len(text[1]) > MaxPromptBytes || strings.ContainsRune(text[1], 0) {
			return &SettingError{text[0], fmt.Sprintf("must be at most %d KiB of text, without NUL", MaxPromptBytes>>10)}
		}
	}
	return nil
}

// StepsText lists the numbers of steps, as in "1 to 8, 20".
func (s *Spec) StepsText() string {
	var parts []string
	for rest := s.Steps; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n] == rest[0]+n {
			n++
		}
		part := strconv.Itoa(rest[0])
		if n > 1 {
			part += " to " + strconv.Itoa(rest[n-1])
		}
		parts = append(parts, part)
		rest = rest[n:]
	}
	return strings.Join(parts, ", ")
}
