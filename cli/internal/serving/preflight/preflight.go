// Package preflight validates a language-model job before its gigabytes are uploaded.
//
// It determines whether the GGUF file is supported, which other files are parts of the same model, and how much
// device memory the model needs. It runs the job's real model loader on a fake device that only counts allocations,
// so its results match those of the job.
package preflight

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/train/finetune"
	"idlemesh/mesh/client"
)

const input = "model"

// Prepare adds the remaining parts of a split model to the inputs of r, and returns the device memory that the job
// needs, in bytes. It returns zero for modules other than generate and finetune, and for inputs that it cannot read. It
// may also raise the limit of the outputs; see Examine.
func Prepare(r *client.Request) (uint64, error) {
	report, err := Examine(r)
	return report.Memory, err
}

// A Report says what a job needs, and what it would not use.
type Report struct {
	Memory       uint64 // see Prepare
	What, Remedy string // see Explain
	Warnings     []string
}

// Examine returns a job's need of device memory, with an explanation and any warnings. It also changes r: it adds the
// remaining parts of a split model to the inputs, and raises the default limit of the outputs if they would exceed it.
func Examine(r *client.Request) (report Report, err error) {
	report.What, report.Remedy = Explain(r)
	if isFinetune(r) {
		err = report.examineFinetune(r)
	} else {
		report.Memory, err = prepareGenerate(r)
	}
	return report, err
}

func quietFlags() *flag.FlagSet {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	return set
}

// prepareGenerate loads a generate job's model on a device that only counts bytes, checks its prompts and its adapter,
// and returns the device memory that it needs. It returns zero if it cannot examine the job on this machine.
func prepareGenerate(r *client.Request) (uint64, error) {
	options, err := llm.ParseOptions(quietFlags(), r.Args)
	if err != nil || !bytes.Contains(r.Module, []byte(llm.Signature)) {
		return 0, nil // The module itself reports invalid arguments.
	}
	in := inputs{Request: r}
	defer in.close()
	if err := in.refuseDirectories("adapter", "adapter_config", "tokenizer", "prompts"); err != nil {
		return 0, err
	}
	first, err := in.open(input)
	var magic [4]byte
	if err == nil {
		_, err = first.ReadAt(magic[:], 0)
	}
	if err != nil || !gguf.Is(magic[:]) {
		return 0, nil
	}
	var dev countingDevice
	m, err := llm.Open(&dev, input, in.part, options.Steps)
	if err == nil {
		err = options.Check(m.Tokenizer)
	}
	for _, prompt := range options.Prompts {
		if err == nil && !options.Chat { // Only the job runs the chat template.
			err = m.CheckPrompt(len(m.Tokenizer.Encode(prompt)), options.Steps)
		}
	}
	if err != nil {
		return 0, err
	}
	adapter, noAdapter := in.open("adapter")
	if config, noConfig := in.open("adapter_config"); noAdapter == nil && noConfig == nil {
		err = m.AdaptPEFT(adapter, config)
	} else if noAdapter == nil {
		dev.bytes += uint64(adapter.Size())
	}
	return dev.rounded(), err
}

func hasSignature(r *client.Request, signature string) bool {
	return bytes.Contains(r.Module, []byte(signature))
}

// Explain says what needs the memory that Prepare has returned, and which arguments would lower it.
func Explain(r *client.Request) (what, remedy string) {
	if !isFinetune(r) {
		return "the model and its KV cache", "fewer -steps"
	}
	return "the model and its activations", finetuneOptions(r).Remedy()
}

// finetuneOptions ignores invalid arguments, which the module itself reports.
func finetuneOptions(r *client.Request) finetune.Options {
	options, _ := finetune.ParseOptions(quietFlags(), r.Args)
	return options
}

// The inputs type opens the input files of a request and tracks the open files. The first of them is the model.
type inputs struct {
	*client.Request
	files      []inputFile
	extraParts int // number of parts requested after the first
}

// An inputFile is an input with random access, such as a local file or a form's upload.
type inputFile interface {
	io.ReaderAt
	io.ReadSeekCloser
}

// pathOf returns the path of a local file, and is empty for any other input.
func pathOf(f inputFile) string {
	if local, ok := f.(*os.File); ok {
		return local.Name()
	}
	return ""
}

func (in *inputs) find(name string) int {
	return slices.IndexFunc(in.Inputs, func(x client.Input) bool { return x.Name == name })
}

// refuseDirectories fails if the model or another of the named inputs is a directory. The module would fail only
// after the upload, and be billed.
func (in *inputs) refuseDirectories(others ...string) error {
	for _, x := range in.Inputs {
		switch {
		case x.Dir != nil && x.Name == input:
			return errors.New("the input model is a directory; run meshctl models add DIRECTORY, and give the model's name")
		case x.Dir != nil && slices.Contains(others, x.Name):
			return fmt.Errorf("the input %s is a directory; give one file", x.Name)
		}
	}
	return nil
}

func (in *inputs) open(name string) (*io.SectionReader, error) {
	missing := fmt.Errorf("add it with --input %s=FILE", name)
	i := in.find(name)
	if i < 0 || in.Inputs[i].Open == nil {
		return nil, missing
	}
	r, err := in.Inputs[i].Open()
	if err != nil {
		return nil, err
	}
	f, ok := r.(inputFile)
	if !ok {
		return nil, errors.Join(missing, r.Close())
	}
	in.files = append(in.files, f)
	size, err := f.Seek(0, io.SeekEnd)
	return io.NewSectionReader(f, 0, size), err
}

var firstPart = regexp.MustCompile(`^(.*-)00001(-of-\d{5}\.gguf)$`)

// The part method opens the next file of a split model. If the request does not list that file, the method looks for
// it in the directory of the first file.
func (in *inputs) part(name string) (*io.SectionReader, error) {
	if name != input {
		in.extraParts++
	}
	if m := firstPart.FindStringSubmatch(pathOf(in.files[0])); m != nil && in.find(name) < 0 {
		path := fmt.Sprintf("%s%05d%s", m[1], 1+in.extraParts, m[2])
		in.Inputs = append(in.Inputs, client.Input{
			Name: name, Open: func() (io.ReadCloser, error) { return os.Open(path) },
			Public: in.Inputs[in.find(input)].Public,
		})
	}
	return in.open(name)
}

func (in *inputs) close() {
	for _, f := range in.files {
		f.Close()
	}
}

// A countingDevice adds up allocations and computes nothing.
type countingDevice struct{ bytes uint64 }

// The rounded method returns the allocated bytes plus headroom for the device's allocation granularity and an
// adapter's scratch buffer.
func (c *countingDevice) rounded() uint64 {
	const step = 16 << 20
	return (c.bytes/step + 2) * step
}

func (c *countingDevice) Alloc(size uint64) (kernel.Buffer, error) {
	c.bytes += size
	return 1, nil
}

func (c *countingDevice) FromInput(_ string, _, size uint64) (kernel.Buffer, error) {
	return c.Alloc(size)
}
func (*countingDevice) Write(kernel.Buffer, uint64, []byte) error { return nil }
func (*countingDevice) Read(kernel.Buffer, uint64, []byte) error  { return errors.ErrUnsupported }
func (*countingDevice) Submit([]kernel.Command) (kernel.Event, error) {
	return 0, errors.ErrUnsupported
}
