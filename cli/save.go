package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"

	"golang.org/x/text/unicode/norm"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

const (
	proofName   = "proof.tlog"
	receiptName = "receipt.cwt"
	jobFileName = "job.yaml"
)

// save writes outputs, receipts, proofs and job.yaml below dir and nowhere else: names that
// a module chose cannot lead out of it, not by `..` and not by a link. What cannot be written
// keeps nothing else from it.
func (t commands) save(ctx context.Context, cl *client.Client, o outcome, dir string, settings []jobspec.Setting) error {
	if err := makeDir(dir); err != nil {
		return unsaved(o, []error{err})
	}
	var errs []error
	for i, x := range o.tasks {
		if x.Receipt != nil {
			errs = append(errs, t.saveTask(ctx, cl, &o.tasks[i], o.folder(dir, x))...)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("output-dir: %w", context.Cause(ctx))
		}
	}
	if settings != nil {
		// Its env may hold secrets.
		f, err := os.OpenFile(filepath.Join(dir, jobFileName), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err == nil {
			err = errors.Join(jobspec.WriteJobFile(f, settings), f.Close())
		}
		errs = note(errs, jobFileName, err)
	}
	return unsaved(o, errs)
}

// makeDir makes the folder for outputs. submit does that first: nobody should pay for a job to
// learn that there is no room for what it leaves.
func makeDir(dir string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return term.PlainError(err)
	}
	return nil
}

// note adds why a file could not be written.
func note(errs []error, name string, err error) []error {
	var (
		file *os.PathError
		move *os.LinkError
	)
	switch {
	case err == nil:
		return errs
	case errors.As(err, &file):
		err = file.Err
	case errors.As(err, &move):
		err = move.Err
	}
	return append(errs, fmt.Errorf("%s: %w", name, err))
}

// unsaved tells of the files that could not be written: why the first, and how many more.
func unsaved(o outcome, errs []error) error {
	if len(errs) == 0 {
		return nil
	}
	r := &term.Refusal{Status: term.Status(errs[0]), Text: "output-dir: " + errs[0].Error()}
	if n := len(errs) - 1; n > 0 {
		r.Text += fmt.Sprintf(" (and %d more %s)", n, humanize.Plural(n, "file"))
	}
	r.Next = "meshctl job result " + o.info.Job.JobID() + " --output-dir DIR"
	return r
}

// folder is where a task's outputs go: dir, or one of its own below it.
func (o outcome) folder(dir string, x taskOutcome) string {
	if o.info.Terms.Shards == 1 {
		return dir
	}
	return filepath.Join(dir, fmt.Sprintf("task-%d", x.Shard))
}

// saveTask writes what a task left, the small things that prove it first, and tells of each
// file that gets another name.
func (t commands) saveTask(ctx context.Context, cl *client.Client, x *taskOutcome, dir string) (errs []error) {
	root, err := openDir(dir)
	if err != nil {
		return []error{err}
	}
	defer root.Close()
	proof, err := x.proof.MarshalText()
	errs = note(errs, proofName, err)
	for name, b := range map[string][]byte{proofName: proof, receiptName: x.Receipt.Raw()} {
		errs = note(errs, name, writeIn(root, name, func(w io.Writer) error { _, err := w.Write(b); return err }))
	}
	fetch := func(name string, b record.Blob) bool {
		scr := term.NewScreen(t.Terminal)
		defer scr.Close()
		moved := func(n int64) { scr.Moved("download", n, int64(b.Size)) }
		err := writeIn(root, name, func(w io.Writer) error { return cl.Read(ctx, b, 0, w, moved) })
		errs = note(errs, name, err)
		return err == nil
	}
	names := nameFiles(runtime.GOOS, x.manifest.Outputs)
	for stream, b := range map[string]record.Blob{"stdout": x.manifest.Stdout, "stderr": x.manifest.Stderr} {
		if name := names.claim("", stream); b.Size > 0 && fetch(name, b) && name != stream {
			t.State("saved", fmt.Sprintf("what the module printed on %s as %s: %s is its own output", stream, filepath.Join(dir, name), filepath.Join(dir, stream)))
		}
	}
	for _, out := range x.manifest.Outputs {
		if name := names.given[out.Name]; ctx.Err() == nil && fetch(name, out.Blob) && name != out.Name {
			jobspec.Put(&x.renamed, out.Name, name)
			t.State("saved", fmt.Sprintf("/out/%s as %s: its name is taken or not allowed here", out.Name, filepath.Join(dir, name)))
		}
	}
	return errs
}

func openDir(dir string) (*os.Root, error) {
	if err := makeDir(dir); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, term.PlainError(err)
	}
	return root, nil
}

// writeIn writes a file below root under another name first, so that it is there
// whole or not at all.
func writeIn(root *os.Root, name string, fill func(io.Writer) error) error {
	if err := root.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	part := path.Join(path.Dir(name), "."+rand.Text()+".part") // no output's, and never too long
	f, err := root.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o666)
	if err != nil {
		return err
	}
	err = errors.Join(fill(f), f.Close())
	if err == nil {
		err = root.Rename(part, name)
	}
	if err != nil {
		root.Remove(part)
	}
	return err
}

const maxFileName = 255 // bytes

// fileNames gives each file of a task a name that the system can hold and no other file has.
type fileNames struct {
	system string            // as runtime.GOOS
	given  map[string]string // to files and folders, by their paths under /out
	taken  map[string]bool   // by key
	last   map[string]int    // number that was appended, by key
}

// nameFiles names outputs. Those that can keep their names come first, so that no changed name
// takes the place of one.
func nameFiles(system string, outputs []record.Output) fileNames {
	f := fileNames{system, map[string]string{}, map[string]bool{proofName: true, receiptName: true, jobFileName: true}, map[string]int{}}
	for _, mayChange := range []bool{false, true} {
		for _, o := range outputs {
			f.give(o.Name, mayChange)
		}
	}
	return f
}

func (f fileNames) give(output string, mayChange bool) {
	dir, end := "", -1
	for part := range strings.SplitSeq(output, "/") {
		end += 1 + len(part)
		if f.given[output[:end]] == "" {
			name := f.escape(part)
			if !mayChange && (name != part || f.taken[f.key(dir+name)]) {
				return
			}
			f.given[output[:end]] = f.claim(dir, name)
		}
		dir = f.given[output[:end]] + "/"
	}
}

// claim takes a name in dir, which is empty or ends with a slash. Where the name is taken or too
// long, it gets a number before its extension.
func (f fileNames) claim(dir, name string) string {
	const longestExtension, longestStem = 16, 224
	wanted, ext := f.key(dir+name), path.Ext(name)
	if len(ext) > longestExtension {
		ext = ""
	}
	stem := strings.ToValidUTF8(name[:min(len(name)-len(ext), longestStem)], "")
	for f.taken[f.key(dir+name)] || len(name) > maxFileName {
		f.last[wanted]++
		name = fmt.Sprintf("%s~%d%s", stem, f.last[wanted], ext)
	}
	f.taken[f.key(dir+name)] = true
	return dir + name
}

// key is equal for names that the system takes for one.
func (f fileNames) key(name string) string {
	if f.system == "windows" || f.system == "darwin" {
		return strings.ToLower(strings.ToUpper(norm.NFD.String(name)))
	}
	return name
}

var windowsDevice = regexp.MustCompile(`(?i)^(con|conin\$|conout\$|prn|aux|nul|(com|lpt)[0-9¹²³]) *(\.|$)`)

// escape writes what the system cannot hold in one part of a path as % and two hexadecimal digits.
func (f fileNames) escape(part string) string {
	if part == "" {
		return "%"
	}
	var b strings.Builder
	for i, c := range []byte(part) {
		bad := c == '\\' || c == 0 || part == "." || part == ".."
		if f.system == "windows" {
			bad = bad || c < ' ' || strings.IndexByte(`<>:"|?*`, c) >= 0 ||
				i == len(part)-1 && (c == '.' || c == ' ') || i == 0 && windowsDevice.MatchString(part)
		}
		if bad {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
