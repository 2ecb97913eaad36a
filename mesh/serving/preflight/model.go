// Package preflight tries a job of generate or chat before gigabytes are sent for it: whether its
// GGUF file can be run, which parts go with it, and how much device memory it takes.
//
// It runs the module's own loader on a device that only counts, so the two cannot disagree.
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
	"idlemesh/mesh/client"
)

const input = "model"

// Prepare adds the further parts of r's model to its inputs, and returns the bytes of device memory
// that the job takes. It returns zero for other modules, and for models that are no GGUF files.
func Prepare(r *client.Request) (uint64, error) {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	options, err := llm.ParseOptions(set, r.Args)
	if err != nil || !bytes.Contains(r.Module, []byte(llm.Signature)) {
		return 0, nil // wrong arguments are the module's to explain
	}
	in := inputs{Request: r}
	defer in.close()
	first, err := in.open(input)
	var magic [4]byte
	if err == nil {
		_, err = first.ReadAt(magic[:], 0)
	}
	if err != nil || !gguf.Is(magic[:]) {
		return 0, nil
	}
	var dev counter
	m, err := llm.Open(&dev, input, in.part, options.Steps)
	if err == nil {
		err = options.Check(m.Tokenizer)
	}
	if err != nil {
		return 0, err
	}
	if adapter, err := in.open("adapter"); err == nil {
		dev.bytes += uint64(adapter.Size())
	}
	return dev.rounded(), nil
}

// inputs are those of a request, and the files of them that are open: the model first.
type inputs struct {
	*client.Request
	files   []*os.File
	further int // parts that were asked for after the first
}

func (in *inputs) find(name string) int {
	return slices.IndexFunc(in.Inputs, func(x client.Input) bool { return x.Name == name })
}

func (in *inputs) open(name string) (*io.SectionReader, error) {
	missing := fmt.Errorf("give it by --input %s=FILE", name)
	i := in.find(name)
	if i < 0 || in.Inputs[i].Open == nil {
		return nil, missing
	}
	r, err := in.Inputs[i].Open()
	if err != nil {
		return nil, err
	}
	f, ok := r.(*os.File)
	if !ok {
		return nil, errors.Join(missing, r.Close())
	}
	in.files = append(in.files, f)
	size, err := f.Seek(0, io.SeekEnd)
	return io.NewSectionReader(f, 0, size), err
}

var firstPart = regexp.MustCompile(`^(.*-)00001(-of-\d{5}\.gguf)$`)

// part opens the model's next part. One that is not given lies beside the first.
func (in *inputs) part(name string) (*io.SectionReader, error) {
	if name != input {
		in.further++
	}
	if m := firstPart.FindStringSubmatch(in.files[0].Name()); m != nil && in.find(name) < 0 {
		path := fmt.Sprintf("%s%05d%s", m[1], 1+in.further, m[2])
		in.Inputs = append(in.Inputs, client.Input{Name: name, Open: func() (io.ReadCloser, error) { return os.Open(path) }})
	}
	return in.open(name)
}

func (in *inputs) close() {
	for _, f := range in.files {
		f.Close()
	}
}

// A counter is a device that adds up what is put on it.
type counter struct{ bytes uint64 }

// rounded covers what a device rounds up, and an adapter's sums.
func (c *counter) rounded() uint64 {
	const step = 16 << 20
	return (c.bytes/step + 2) * step
}

func (c *counter) Alloc(size uint64) (kernel.Buffer, error) {
	c.bytes += size
	return 1, nil
}

func (c *counter) FromInput(_ string, _, size uint64) (kernel.Buffer, error) { return c.Alloc(size) }
func (*counter) Write(kernel.Buffer, uint64, []byte) error                   { return nil }
func (*counter) Read(kernel.Buffer, uint64, []byte) error                    { return errors.ErrUnsupported }
func (*counter) Submit([]kernel.Command) (kernel.Event, error)               { return 0, errors.ErrUnsupported }
