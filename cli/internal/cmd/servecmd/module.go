package servecmd

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
)

// loadModules loads the chat module, and the infer module if a model needs it already.
func (s *server) loadModules(job *jobspec.Options) (err error) {
	if s.splitter, err = s.newSplitter(s.c); err == nil {
		err = s.loadModule(s.c, job)
	}
	if err == nil && slices.ContainsFunc(s.models(), func(e catalogue.Entry) bool { return e.Pipeline != nil }) {
		_, err = s.infer.load(s.c.Context, s.Terminal)
	}
	return err
}

// An inferModule loads the bundled infer module at its first use, because that may mean compiling it.
type inferModule struct{ lazyModule }

func (m *inferModule) load(ctx context.Context, t term.Terminal) ([]byte, error) {
	return m.get(ctx, t, "infer", protocol.InferSignature)
}

// A lazyModule caches a bundled module.
type lazyModule struct {
	mu   sync.Mutex
	wasm []byte
}

func (m *lazyModule) get(ctx context.Context, t term.Terminal, name, signature string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.wasm != nil {
		return m.wasm, nil
	}
	wasm, err := jobspec.LoadBundled(ctx, t, name)
	if err != nil {
		return nil, err
	}
	if !bytes.Contains(wasm, []byte(signature)) {
		return nil, term.Usage("reinstall meshctl", "serve: %s.wasm is not the module of this version of meshctl", name)
	}
	m.wasm = wasm
	return wasm, nil
}

// launch starts a replica with the module that its model needs.
func (s *server) launch(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (_ replica.Job, err error) {
	mesh := s.mesh
	mesh.Splitter = s.splitter
	if model.Pipeline != nil {
		if mesh.Terms.Module, err = s.infer.load(ctx, s.Terminal); err != nil {
			return replica.Job{}, err
		}
	}
	return mesh.Launch(ctx, model, avoid)
}

// newSplitter returns the splitter for a command's optional flags --module and --trace.
func (t Commands) newSplitter(c *cli.Context) (s *replica.Splitter, err error) {
	s = &replica.Splitter{}
	if !c.IsSet("module") {
		var multichat lazyModule
		s.MultiGPU = func(ctx context.Context) ([]byte, error) {
			return multichat.get(ctx, t.Terminal, "multichat", protocol.Signature)
		}
	}
	if c.IsSet("trace") {
		s.Trace, err = t.newStageTrace(c.String("trace"))
	}
	return s, err
}

// loadModule loads the module of language models: the bundled chat module, or the one named by --module. Unlike
// `meshctl submit`, it ignores a file named "chat" in the working directory.
func (t Commands) loadModule(c *cli.Context, job *jobspec.Options) (err error) {
	if c.IsSet("module") {
		job.Source.Text = c.String("module")
		err = job.Load(c.Context, t.Terminal, new(modelfit.Fitter))
	} else {
		job.Name = "chat.wasm"
		job.Module, err = jobspec.LoadBundled(c.Context, t.Terminal, "chat")
	}
	if err == nil && !bytes.Contains(job.Module, []byte(protocol.Signature)) {
		return term.Usage("omit --module, or reinstall meshctl",
			"serve: %s is not the chat module of this version of meshctl", job.Name)
	}
	return err
}
