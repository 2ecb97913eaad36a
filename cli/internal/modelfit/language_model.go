package modelfit

import (
	"context"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/serving/preflight"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// FitLanguageModel checks a language model before it is uploaded, and returns what its module would ignore. It fails if
// the model is unsupported or too large for every node.
func FitLanguageModel(ctx context.Context, cl *client.Client, r *client.Request) (warnings []string, _ error) {
	report, err := preflight.Examine(r)
	if err != nil {
		return nil, term.Usage("use complete files in the formats that docs/reference/models.md lists",
			"submit: %s", term.Clean(err.Error()))
	}
	remedies := func(uint64) []string { return []string{report.Remedy, "a smaller quantisation"} }
	need := fitting.MemoryNeed{Bytes: report.Memory, What: report.What, Remedies: remedies}
	_, err = need.Reserve(ctx, cl, r)
	return report.Warnings, err
}

// bundledClass returns the class of the kernels on which a bundled module spends most of its time.
func bundledClass(name string) record.Class {
	switch name {
	case "generate":
		return record.MemoryBound
	case "finetune":
		return record.ComputeBound
	}
	return 0
}
