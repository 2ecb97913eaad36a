package llm

import (
	"fmt"
	"io"

	"idlemesh/gpu/model/lines"
)

const (
	mostPrompts   = 1 << 12
	longestPrompt = 1 << 16 // bytes
)

// ReadPrompts reads one prompt a line, at most 4,096 of at most 65,535 bytes. Blank lines are left out.
func ReadPrompts(r io.Reader) ([]string, error) {
	var prompts []string
	err := lines.Each(r, longestPrompt, func(line string) error {
		if len(prompts) == mostPrompts {
			return fmt.Errorf("more than %d: split the file over several jobs", mostPrompts)
		}
		prompts = append(prompts, line)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("prompts: %w", err)
	}
	return prompts, nil
}
