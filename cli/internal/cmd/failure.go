package cmd

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/stacktrace"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/mesh/client"
)

// explainFailures prints the log and the stack trace of each failed task, and adds source lines to the errors in o.
// Nothing that goes wrong here may hide the job's own failure.
func (t commands) explainFailures(ctx context.Context, cl *client.Client, o outcome) {
	symbols := sync.OnceValue(func() *stacktrace.Symbolizer {
		s, err := symbolizerOf(ctx, cl, o)
		if err != nil {
			t.State("warning", "the stack trace has no source lines: "+err.Error())
		}
		return s
	})
	for i := range o.tasks {
		x := &o.tasks[i]
		if !x.failed() {
			continue
		}
		task := ""
		if len(o.tasks) > 1 {
			task = fmt.Sprintf("task %d: ", x.Shard)
		}
		var log strings.Builder
		if err := cl.Read(ctx, x.manifest.Log, 0, &log, nil); err != nil {
			t.State("warning", task+"cannot read the log: "+err.Error())
		}
		for line := range strings.Lines(log.String()) {
			t.State("log", task+line)
		}
		if stacktrace.HasOffsets(x.manifest.Error) && symbols() != nil {
			x.manifest.Error = symbols().Resolve(x.manifest.Error)
		}
		t.printStack(task + x.manifest.Error)
	}
}

// failureCode returns the code of the first task that has failed, or an empty string.
func failureCode(ctx context.Context, cl *client.Client, o outcome) string {
	const maxStderr = 1 << 20 // The graph runner prints only its error there.
	i := slices.IndexFunc(o.tasks, taskOutcome.failed)
	if i < 0 || o.tasks[i].manifest.Stderr.Size > maxStderr {
		return ""
	}
	var stderr strings.Builder
	if err := cl.Read(ctx, o.tasks[i].manifest.Stderr, 0, &stderr, nil); err != nil {
		return "" // This must not hide the job's own failure.
	}
	return message.CodeOfStderr(stderr.String())
}

func symbolizerOf(ctx context.Context, cl *client.Client, o outcome) (*stacktrace.Symbolizer, error) {
	body, err := cl.Body(ctx, o.info.Terms)
	if err != nil {
		return nil, err
	}
	var module bytes.Buffer
	if err := cl.Read(ctx, body.Module, 0, &module, nil); err != nil {
		return nil, err
	}
	return stacktrace.New(module.Bytes())
}

// printStack prints a task's error if it has a stack trace.
func (t commands) printStack(text string) {
	cause, frames := stacktrace.Cut(text)
	if frames == "" {
		return
	}
	t.State("trap", cause)
	for line := range strings.Lines(stacktrace.Readable(frames)) {
		indent := "  "
		if strings.HasPrefix(line, "\t\t") {
			indent = "      "
		}
		fmt.Fprintln(t.Err, indent+term.Clean(line))
	}
}
