package catalogue

import (
	"context"
	"fmt"
	"math/bits"

	"idlemesh/cli/internal/serving/preflight"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
)

const (
	// BaseContext is the least context in tokens that a language model gets by default, if it supports that.
	BaseContext = 8192
	// agentContext is the largest default context, which is what coding agents need.
	agentContext = 65536
	// MaxContext limits the context and the KV cache of any model.
	MaxContext = 1 << 22
)

// DefaultCache returns the default size of the KV cache, in tokens, for a context. Few requests fill a long context, so
// concurrent requests share a cache that holds only one of that length.
func DefaultCache(context int) int { return max(context, min(2*context, BaseContext)) }

func contextLength(f *gguf.File) int {
	arch, _ := f.Values["general.architecture"].(string)
	n, _ := f.Values[arch+".context_length"].(int64)
	return int(min(n, MaxContext))
}

// GrowContext repeatedly doubles the context of a local language model, up to 65,536 tokens. It stops before the model
// needs more than twice its current memory, or no longer fits a device that holds it now. The slice devices has the
// memory of each device.
func (e *Entry) GrowContext(ctx context.Context, devices []uint64) error {
	budget := memoryBudget(e.Memory, devices)
	f, err := readGGUF(e.Files...)
	if err != nil {
		return err
	}
	longest := min(agentContext, contextLength(f))
	if e.Engine.Draft != nil {
		draft, err := readGGUF(*e.Engine.Draft)
		if err != nil {
			return err
		}
		longest = min(longest, contextLength(draft))
	}
	best := *e
	for next := best; next.Context < longest; best = next {
		next.Context = min(2*next.Context, longest)
		next.Cache = DefaultCache(next.Context)
		footprint, err := next.measure(f)
		if l := (Layered{Footprint: footprint}); err != nil || l.Memory(l.Whole()) > budget {
			break
		}
	}
	if best.Context == e.Context {
		return nil
	}
	return e.SetContext(ctx, best.Context)
}

// memoryBudget returns the most memory that a model's default context may take, or zero if no device holds the model.
func memoryBudget(base uint64, devices []uint64) (budget uint64) {
	for _, memory := range devices {
		usable := min(memory-memory/8, 2*base) // The driver and the owner's programs need some of a device.
		if memory >= base && (budget == 0 || usable < budget) {
			budget = usable
		}
	}
	return budget
}

// SetContext gives a local language model a context with the default KV cache. It inspects the model again, because the
// memory and the size of images depend on both.
func (e *Entry) SetContext(ctx context.Context, tokens int) error {
	limits := llm.BatchLimits{Texts: e.Batch, Context: tokens, Cache: DefaultCache(tokens)}
	adapter := ""
	if e.Adapter != nil {
		adapter = e.Adapter.Path
	}
	facts, _, err := preflight.InspectAdapted(e.Files[0].Path, adapter, limits)
	if err != nil {
		return err
	}
	facts.Licence = e.Licence
	e.Facts = facts
	if e.Engine == (EngineOptions{}) {
		return nil
	}
	return e.Remeasure(ctx)
}

// ContextAdvice says how to make room for a prompt of about the given number of tokens, and for a reply.
func (e *Entry) ContextAdvice(tokens int) string {
	if e.Origin != nil {
		return "ask the publisher of " + e.Origin.String() + " for a larger --context"
	}
	tokens = min(max(tokens, e.Context), MaxContext)
	enough := min(1<<bits.Len(uint(tokens+tokens/8)), MaxContext)
	return fmt.Sprintf("raise the context, if the model supports more: meshctl models add %s --context %d", e.Name, enough)
}
