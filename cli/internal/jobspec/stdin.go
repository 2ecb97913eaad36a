package jobspec

import (
	"io"
	"io/fs"
	"os"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

func setStdin(d *Options, s Setting) (err error) {
	if d.passesStdin, err = parseBool(s.Text); !d.passesStdin {
		return err
	}
	return setInput(d, Setting{Text: wasmbin.StdinInput + "=" + term.StdinName})
}

// guardStdin makes a module fail if it reads a stdin that the job does not get. It neither reads nor blocks, because
// the data may be meant for a script's next command.
func (d *Options) guardStdin(t term.Terminal, module []byte) ([]byte, error) {
	f, ok := t.In.(*os.File)
	if !ok || d.stdin || d.Source.isBundled() { // No bundled module reads stdin.
		return module, nil
	}
	hasData, isEmpty := stdinState(f)
	switch {
	case isEmpty:
		return module, nil
	case workload.Identify(module).Publisher == record.NodeID{}:
		return sandbox.GuardStdin(module)
	case hasData: // A guard would void the signature.
		return nil, term.Usage("add --input NAME=- to pass it on, or < /dev/null to keep it",
			"submit: stdin has data that the signed module would not get")
	}
	return module, nil
}

// stdinState reports whether a file has unread bytes now, and whether it will never have any. A terminal has none.
func stdinState(f *os.File) (hasData, isEmpty bool) {
	info, err := f.Stat()
	switch {
	case err != nil:
		return false, true
	case info.Mode().IsRegular():
		at, err := f.Seek(0, io.SeekCurrent)
		hasData = err == nil && at < info.Size()
		return hasData, !hasData
	case info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0:
		return pipeState(f)
	}
	return false, true
}
