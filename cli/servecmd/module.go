package servecmd

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/gpu/model/protocol"
)

// modulePlaces are where the chat module may be: installed with meshctl, or in the sources that
// meshctl was built from.
func modulePlaces() (places []string) {
	if exe, err := os.Executable(); err == nil {
		if target, err := filepath.EvalSymlinks(exe); err == nil {
			exe = target
		}
		for _, path := range []string{"chat.wasm", "../share/meshctl/chat.wasm", "../wasm-examples/chat"} {
			places = append(places, filepath.Join(filepath.Dir(exe), path))
		}
	}
	if _, source, _, _ := runtime.Caller(0); filepath.IsAbs(source) {
		places = append(places, filepath.Join(source, "../../../wasm-examples/chat"))
	}
	return places
}

func (t Commands) loadModule(c *cli.Context, job *jobspec.Options) error {
	const next = "meshctl serve --module FILE, with share/meshctl/chat.wasm of the archive that this meshctl came in"
	places := modulePlaces()
	if c.IsSet("module") {
		places = []string{c.String("module")}
	}
	for _, job.Source.Text = range places {
		if _, err := os.Stat(job.Source.Text); err != nil {
			continue
		}
		err := jobspec.LoadModule(c.Context, t.Terminal, job)
		if err == nil && !bytes.Contains(job.Module, []byte(protocol.Signature)) {
			return term.Usage(next, "serve: %s is not the chat module of this version", job.Source.Text)
		}
		return err
	}
	return term.Usage(next, "serve: the chat module is not at %q", places)
}
