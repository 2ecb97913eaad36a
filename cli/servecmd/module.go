package servecmd

import (
	"bytes"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/gpu/model/protocol"
)

// loadModule loads the module that replicas run: the bundled chat module, or the one named by --module. Unlike
// `meshctl submit`, it ignores a file named "chat" in the working directory.
func (t Commands) loadModule(c *cli.Context, job *jobspec.Options) (err error) {
	if c.IsSet("module") {
		job.Source.Text = c.String("module")
		err = jobspec.LoadModule(c.Context, t.Terminal, job)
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
