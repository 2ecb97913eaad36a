package catalogue

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
)

// modelInput is the name of the job input with a model's first file.
const modelInput = "model"

// Layered is a language model as the job inputs of llm.ByLayers.
type Layered struct {
	// Footprint includes the adapter and the draft model.
	llm.Footprint

	entry  *Entry
	inputs map[string]client.Input
	sizes  map[string]uint64
}

// Memory returns the device memory that a job needs for a stage, with headroom for the device's allocation granularity.
func (l *Layered) Memory(s llm.Stage) uint64 {
	const step = 16 << 20
	return (l.Of(s)/step + 2) * step
}

// Size returns the bytes of the model's files that a stage needs.
func (l *Layered) Size(s llm.Stage) (n uint64) {
	for _, name := range s.Paths(modelInput) {
		n += l.sizes[name]
	}
	return n
}

// Inputs returns the inputs of a job that runs one stage, or all stages if that is the whole model.
func (l *Layered) Inputs(s llm.Stage) (inputs []client.Input) {
	for _, name := range s.Paths(modelInput) {
		inputs = append(inputs, l.inputs[name])
	}
	for name, f := range l.entry.eachAdapter {
		inputs = append(inputs, client.Input{Name: name, Open: f.open})
	}
	if s.Head {
		inputs = append(inputs, l.entry.draftInput()...)
	}
	return inputs
}

func (e *Entry) draftInput() []client.Input {
	if e.Engine.Draft == nil {
		return nil
	}
	return []client.Input{e.Engine.Draft.input("draft", e.Public)}
}

// WholeInputs returns the inputs of a job that runs the model on one device. A published language model is stored by
// layers, so its job needs the -layers argument. The client is used only for a published model.
func (e *Entry) WholeInputs(ctx context.Context, cl *client.Client) ([]client.Input, error) {
	if e.Origin != nil {
		return e.storedInputs(ctx, cl)
	}
	inputs, err := e.Inputs(ctx)
	if draft := e.Engine.Draft; err == nil && draft != nil {
		if err = draft.checkUnchanged(ctx); err != nil {
			err = fmt.Errorf("%w; add %s again", err, e.Name)
		}
	}
	return append(inputs, e.draftInput()...), err
}

// ByLayers returns a language model by layers. The client is used only for a published model.
func (e *Entry) ByLayers(ctx context.Context, cl *client.Client) (*Layered, error) {
	l := &Layered{entry: e, inputs: map[string]client.Input{}, sizes: map[string]uint64{}}
	whole, err := e.WholeInputs(ctx, cl) // This also checks that the files have not changed.
	if err != nil {
		return nil, err
	}
	if e.Origin != nil {
		for _, in := range whole {
			l.inputs[in.Name], l.sizes[in.Name] = in, in.Stored.Blob.Size
		}
		l.Footprint = e.Origin.Footprint
		return l, nil
	}
	f, err := readGGUF(e.Files...)
	if err != nil {
		return nil, err
	}
	files, err := llm.ByLayers(f, modelInput)
	if err != nil {
		return nil, err
	}
	for name, r := range files {
		l.inputs[name], l.sizes[name] = e.sectionInput(name, r), uint64(r.Size())
	}
	l.Footprint, err = e.measure(f)
	l.Head, l.Stage = l.Head+e.sharedAdapterMemory(), l.Stage+e.sharedAdapterMemory()
	return l, err
}

func (e *Entry) measure(f *gguf.File) (p llm.Footprint, err error) {
	var adapter *lora.Adapter
	if e.Adapter != nil {
		b, err := os.ReadFile(e.Adapter.Path)
		if err == nil {
			adapter, err = lora.Read(bytes.NewReader(b))
		}
		if err != nil {
			return p, err
		}
	}
	limits := llm.BatchLimits{Texts: e.Batch, Context: e.Context, Cache: e.Cache}
	options := llm.BatchOptions{KV: e.Engine.KV, SlidingWindow: true} // A draft model keeps every token.
	if p, err = options.Measure(f, adapter, limits); err != nil || e.Engine.Draft == nil {
		return p, err
	}
	if f, err = readGGUF(*e.Engine.Draft); err != nil {
		return p, err
	}
	draft, err := llm.Measure(f, nil, limits, e.Engine.KV)
	p.Head += draft.Of(draft.Whole())
	return p, err
}

type section struct{ *io.SectionReader }

func (section) Close() error { return nil }

func (e *Entry) sectionInput(name string, r *io.SectionReader) client.Input {
	open := func() section { return section{io.NewSectionReader(r, 0, r.Size())} }
	stamp := fmt.Sprint(e.Hash, " ", name, " ", r.Size())
	for _, f := range e.Files { // A file that changes during an upload gets a new stamp once it is restored.
		if info, err := os.Stat(f.Path); err == nil {
			stamp += fmt.Sprint(" ", info.ModTime().UnixNano())
		}
	}
	return client.Input{
		Name: name, Public: e.Public, Open: func() (io.ReadCloser, error) { return open(), nil },
		Source: &blob.Source{Size: r.Size(), Stamp: stamp, Open: func() (blob.Content, error) { return open(), nil }},
	}
}

// A reopenedFile opens its path for each read, so that nothing has to close it.
type reopenedFile string

func (path reopenedFile) ReadAt(p []byte, off int64) (int, error) {
	f, err := os.Open(string(path))
	if err != nil {
		return 0, err
	}
	n, err := f.ReadAt(p, off)
	return n, cmp.Or(err, f.Close())
}

func readGGUF(parts ...File) (*gguf.File, error) {
	return gguf.ReadSplit(func(i int) (*io.SectionReader, error) {
		if i >= len(parts) {
			return nil, fs.ErrNotExist
		}
		return io.NewSectionReader(reopenedFile(parts[i].Path), 0, parts[i].Size), nil
	})
}
