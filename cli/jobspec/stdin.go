package jobspec

import (
	"io"
	"io/fs"
	"os"

	"idlemesh/cli/term"
	"idlemesh/sandbox/wasmbin"
)

func setStdin(d *Options, s Setting) (err error) {
	if d.passesStdin, err = parseBool(s.Text); !d.passesStdin {
		return err
	}
	return setInput(d, Setting{Text: wasmbin.StdinInput + "=" + term.StdinName})
}

// NoteUnreadStdin tells the user if stdin has data that the job does not use. It neither reads nor blocks, because the
// data may be meant for a script's next command.
func (d *Options) NoteUnreadStdin(t term.Terminal) {
	if f, ok := t.In.(*os.File); ok && !d.stdin && hasData(f) {
		t.State("stdin", "data is waiting, and was left unread · to pass it to the module, add --stdin")
	}
}

func hasData(f *os.File) bool {
	info, err := f.Stat()
	switch {
	case err != nil:
		return false
	case info.Mode().IsRegular():
		at, err := f.Seek(0, io.SeekCurrent)
		return err == nil && at < info.Size()
	}
	return info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0 && pipeHasData(f)
}
