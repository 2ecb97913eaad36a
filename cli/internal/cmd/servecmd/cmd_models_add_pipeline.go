package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/pipeline"
)

// A replica of the infer module runs one request at a time, and holds the others of its batch in its memory. A small
// batch also makes the pool start further replicas sooner.
const defaultPipelineBatch, maxPipelineBatch = 4, 8

// readPipelineFlags reads the flags that apply only to embedding models, rerankers, Whisper and ONNX graphs.
func (o *addOptions) readPipelineFlags(c *cli.Context) (err error) {
	if o.pooling = c.String("pooling"); c.IsSet("pooling") && !slices.Contains(pipeline.Poolings(), o.pooling) {
		return term.Usage("", "models add: --pooling must be one of %s", strings.Join(pipeline.Poolings(), ", "))
	}
	if !c.IsSet("memory") {
		return nil
	}
	if o.memory, err = jobspec.ParseSize(c.String("memory")); err != nil {
		return term.Usage("", "models add: --memory must be a size: %v", err)
	} else if o.memory < 1<<20 {
		return term.Usage("", "models add: --memory must be a size of at least 1MiB, such as 2GiB")
	}
	return nil
}

func (o addOptions) describePipeline(
	c *cli.Context, source, root, graph string, progress catalogue.Progress,
) (e catalogue.Entry, err error) {
	for _, flag := range []string{"quantize", "adapter", "cache"} {
		if c.IsSet(flag) {
			return e, term.Usage("", "models add: --%s applies only to language models", flag)
		}
	}
	batch := defaultPipelineBatch
	if c.IsSet("batch") {
		batch = o.limits.Texts
	}
	if batch > maxPipelineBatch {
		return e, term.Usage("", "models add: --batch must be at most %d, except for a language model",
			maxPipelineBatch)
	}
	options := pipeline.Options{Graph: graph, Pooling: o.pooling, MaxTokens: shortContext}
	if c.IsSet("context") {
		options.MaxTokens = o.limits.Context
	}
	e, err = catalogue.DescribePipeline(c.Context, root, options, progress)
	if errors.Is(err, gguf.ErrFormat) {
		return e, term.Usage(formatHint, "models add: %s: %s", source, term.Clean(err.Error()))
	}
	if err == nil && e.Pipeline.MaxTokens == 0 {
		err = term.RefuseFlags(c, "context", "applies only to a language, embedding or reranking model", "leave it out")
	}
	if e.Task() == pipeline.Images && !c.IsSet("batch") { // An image takes too long to wait behind another.
		batch = 1
	}
	e.Batch, e.Memory = batch, cmp.Or(o.memory, e.Memory)
	return e, err
}

// exportCommand returns the shell commands that export a diffusers pipeline and add the result.
func exportCommand(source string) string {
	// diffusers 0.43 warns that torch_dtype is deprecated, but 0.39 ignores dtype and would load float32 weights.
	const code = `import sys, diffusers, idlemesh, torch; idlemesh.export(` +
		`diffusers.DiffusionPipeline.from_pretrained(sys.argv[1], torch_dtype=torch.float16), sys.argv[2])`
	if catalogue.OnHub(source) {
		source = catalogue.RepositoryOf(source)
	}
	quoted := "'" + strings.ReplaceAll(source, "'", `'\''`) + "'"
	directory := cmp.Or(catalogue.NameOf(source), "model") + "-export"
	return fmt.Sprintf("python -c '%s' %s %s && meshctl models add %[3]s", code, quoted, directory)
}
