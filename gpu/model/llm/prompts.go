package llm

import (
	"fmt"
	"io"

	"idlemesh/gpu/model/lines"
)

const (
	maxPrompts     = 1 << 12
	maxPromptBytes = 1 << 16 // bytes
)

// ReadPrompts reads one prompt from each non-blank line. It accepts up to 4,096 prompts of up to 65,535 bytes.
func ReadPrompts(r io.Reader) ([]string, error) {
	var prompts []string
	err := lines.Each(r, maxPromptBytes, func(line string) error {
		if len(prompts) == maxPrompts {
			return fmt.Errorf("more than %d prompts; split the file over several jobs", maxPrompts)
		}
		prompts = append(prompts, line)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("prompts: %w", err)
	}
	return prompts, nil
}
