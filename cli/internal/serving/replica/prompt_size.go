package replica

import (
	"fmt"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
)

// MaxRequest limits the bytes of a text for an embedding model or a reranker. A language model's limit is
// protocol.MaxPromptBytes.
const MaxRequest = 192 << 10

// checkPromptSize refuses an encoded request that cannot fit in a model's context, without a replica. The model may be
// nil.
func checkPromptSize(model *catalogue.Entry, request []byte) error {
	switch {
	case len(request) > protocol.LargestPrompt:
		return fmt.Errorf("%w: no model takes more than %d MiB; shorten it", ErrTooLarge, protocol.LargestPrompt>>20)
	case model == nil || len(request) <= protocol.MaxPromptBytes(model.Context):
		return nil
	}
	return fmt.Errorf("%w: this model's maximum context length is %d tokens, and the prompt has %d KiB; shorten it, or %s",
		ErrTooLarge, model.Context, len(request)>>10, model.ContextAdvice(protocol.EstimateTokens(request)))
}
