package preflight

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/train/finetune"
	"idlemesh/gpu/model/train/trainer"
	"idlemesh/mesh/client"
)

// Ignored names each argument and input of a request that the bundled module of the given name would
// accept without using it. It reports false if it does not know the module.
func Ignored(module string, r *client.Request) (unused []string, known bool) {
	in := inputs{Request: r}
	defer in.close()
	switch module {
	case "hello", "echo", "sweep":
		return append(unusedArguments(r.Args, 0), unusedInputs(r)...), true
	case "primes":
		return append(unusedArguments(r.Args, 1), unusedInputs(r)...), true
	case "eigen":
		return append(unusedArguments(r.Args, 2), unusedInputs(r)...), true
	case "tally":
		set := quietFlags()
		set.Int("capacity", 0, "")
		if set.Parse(r.Args) != nil {
			return nil, true
		}
		return append(unusedArguments(set.Args(), 0), unusedInputs(r)...), true
	case "arrays":
		return unusedInputs(r, "x"), true
	case "render":
		return unusedInputs(r), true
	case "search":
		return append(ignoredBySearch(r.Args), unusedInputs(r, "corpus")...), true
	case "digits":
		return in.ignoredByDigits(), true
	case "train":
		return append(in.ignoredByTrain(), unusedInputs(r, "text", "checkpoint")...), true
	case "generate":
		return in.ignoredByGenerate(), true
	case "onnx", "tensors": // Its inputs are compared with the graph.
		set := quietFlags()
		new(job.Flags).Register(set)
		if set.Parse(r.Args) != nil {
			return nil, true
		}
		return unusedArguments(set.Args(), 0), true
	}
	// Nothing is left to name for these modules: Examine covers finetune, and the server writes the arguments of the
	// others.
	return nil, slices.Contains([]string{"finetune", "chat", "multichat", "infer"}, module)
}

// CheckArguments returns the error with which the bundled module of the given name would refuse its arguments. It knows
// the modules whose inputs take long to upload.
func CheckArguments(module string, args []string) (err error) {
	switch module {
	case "finetune":
		_, err = finetune.ParseOptions(quietFlags(), args)
	case "generate":
		_, err = llm.ParseOptions(quietFlags(), args)
	}
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	return err
}

// unusedArguments names the arguments after the first n.
func unusedArguments(args []string, n int) []string {
	if len(args) <= n {
		return nil
	}
	rest := strings.Join(args[n:], " ")
	return []string{fmt.Sprintf("the module does not use the arguments %.200q; leave them out", rest)}
}

func unusedInputs(r *client.Request, used ...string) (unused []string) {
	for _, x := range r.Inputs {
		if root, _, _ := strings.Cut(x.Name, "/"); !slices.Contains(used, root) {
			unused = append(unused, "the module does not use the input "+x.Name+"; leave it out")
		}
	}
	return unused
}

// hasFlag reports whether an argument spells the given flag.
func hasFlag(args []string, name string) bool {
	return slices.ContainsFunc(args, func(arg string) bool {
		arg, _, _ = strings.Cut(arg, "=")
		return arg == "-"+name || arg == "--"+name
	})
}

func ignoredBySearch(args []string) []string {
	set := quietFlags()
	set.Int("k", 0, "")
	if set.Parse(args) == nil && hasFlag(set.Args(), "k") {
		return []string{"-k counts as a word of the question; put it first"}
	}
	return nil
}

func (in *inputs) ignoredByDigits() []string {
	if in.find("images") < 0 {
		return unusedInputs(in.Request)
	}
	unused := unusedInputs(in.Request, "images", "digits")
	if hasFlag(in.Args, "draw") {
		unused = append(unused, "-draw has no effect, because the job has the input images")
	}
	return unused
}

// ignoredByTrain implements Ignored for the module train.
func (in *inputs) ignoredByTrain() (unused []string) {
	set := quietFlags()
	options, err := trainer.ParseOptions(set, in.Args)
	if err != nil || in.find("checkpoint") < 0 {
		return nil
	}
	if f, err := in.readGGUF("checkpoint"); err == nil {
		if saved, err := trainer.ReadPlan(f); err == nil {
			return options.Ignored(saved)
		}
	}
	set.Visit(func(f *flag.Flag) { // The checkpoint may be on the mesh.
		if f.Name != "steps" && f.Name != "math" {
			unused = append(unused, "-"+f.Name+" has no effect, because the checkpoint has its own")
		}
	})
	return unused
}

// ignoredByGenerate implements Ignored for the module generate.
func (in *inputs) ignoredByGenerate() []string {
	used := []string{"adapter", "adapter_config", "prompts"}
	for part := range in.Inputs {
		used = append(used, llm.PartPath(input, part))
	}
	if in.find("tokenizer") >= 0 {
		if _, err := in.readGGUF(input); err != nil { // A GGUF file has its own tokenizer.
			used = append(used, "tokenizer")
		}
	}
	unused := unusedInputs(in.Request, used...)
	options, err := llm.ParseOptions(quietFlags(), in.Args)
	if err == nil && options.Choice.Temperature == 0 && hasFlag(in.Args, "seed") {
		unused = append(unused, "-seed has no effect, because -temperature 0 samples nothing")
	}
	return unused
}

func (in *inputs) readGGUF(name string) (*gguf.File, error) {
	r, err := in.open(name)
	if err != nil {
		return nil, err
	}
	return gguf.Read(r, r.Size())
}
