package catalogue

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"idlemesh/gpu/model/llm"
)

// EngineOptions say how replicas run a language model. The zero value holds the defaults.
type EngineOptions struct {
	KV            llm.KVType `json:"kv_type,omitempty"`
	NoSpeculation bool       `json:"no_speculation,omitempty"`
	// Draft is the GGUF file of a draft model for speculative decoding, or nil.
	Draft *File `json:"draft,omitempty"`
}

// ErrDraft is wrapped by errors about a file that cannot be a model's draft model.
var ErrDraft = errors.New("unusable draft model")

// SetDraft makes the GGUF file at path the entry's draft model. Call Remeasure afterwards.
func (e *Entry) SetDraft(ctx context.Context, path string, progress Progress) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	file, err := hashFile(ctx, path, progress)
	if err != nil {
		return err
	}
	target, err := readGGUF(e.Files...)
	if err != nil {
		return err
	}
	draft, err := readGGUF(file)
	if err == nil {
		err = errors.Join(llm.Complete(draft), llm.CheckDraft(target, draft))
	}
	if err != nil {
		return fmt.Errorf("%w: %v", ErrDraft, err)
	}
	if n := contextLength(draft); n < e.Context {
		return fmt.Errorf("%w: its context has only %d tokens; pass --context %[2]d", ErrDraft, n)
	}
	e.Engine.Draft = &file
	return nil
}

// Remeasure sets the entry's Memory for its engine options.
func (e *Entry) Remeasure(ctx context.Context) error {
	l, err := e.ByLayers(ctx, nil)
	if err == nil {
		e.Memory = l.Memory(l.Whole())
	}
	return err
}
