package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/text/unicode/norm"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

const (
	proofName   = "proof.tlog"
	receiptName = "receipt.cwt"
	jobFileName = "job.yaml"
)

// The save method writes outputs, receipts, proofs and job.yaml under dir, and returns the directory that has them.
// If one file cannot be written, the remaining files are still saved.
func (t commands) save(
	ctx context.Context, c *cli.Context, cl *client.Client, o outcome, dir string, settings []jobspec.Setting,
) (string, error) {
	out, err := openOutputDir(ctx, dir, savedJob{
		id: o.info.Job.JobID(), hasFailed: o.failure() != nil, taken: o.topLevelOutputs(),
		read: loadReadResults(c, o.info.Job),
	})
	if err != nil {
		return "", saveError(o, []error{err})
	}
	if out.root.Name() != dir {
		dir = out.root.Name()
		t.Notice(message.LeftoverFiles, "output", "the job has not succeeded, so its results go to "+dir)
	}
	var errs []error
	for i, x := range o.tasks {
		if ctx.Err() == nil && (x.Receipt != nil || x.exported) {
			errs = append(errs, t.saveTask(ctx, cl, &o.tasks[i], out, o.taskDir(".", x))...)
		}
	}
	if ctx.Err() == nil && settings != nil {
		// Only the user may read job.yaml, because the job's environment variables may hold secrets.
		err := out.write(jobFileName, 0o600, func(w io.Writer) error { return jobspec.WriteJobFile(w, settings) })
		errs = appendFileError(errs, jobFileName, err)
	}
	errs = appendFileError(errs, indexName, out.close())
	if out.moved > 0 {
		t.Notice(message.LeftoverFiles, "output", fmt.Sprintf("moved %d earlier %s to %s",
			out.moved, humanize.Plural(out.moved, "file"), filepath.Join(dir, out.aside)))
	}
	if ctx.Err() != nil {
		return "", fmt.Errorf("output-dir: %w", context.Cause(ctx))
	}
	return dir, saveError(o, errs)
}

// topLevelOutputs returns the first elements of the paths of the job's outputs.
func (o outcome) topLevelOutputs() map[string]bool {
	names := map[string]bool{}
	for _, x := range o.tasks {
		for _, out := range x.manifest.Outputs {
			first, _, _ := strings.Cut(out.Name, "/")
			names[strings.ToLower(first)] = true
		}
	}
	return names
}

// appendFileError appends err, if any, to errs, prefixed with the file's name.
func appendFileError(errs []error, name string, err error) []error {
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

// saveError reports the first file that could not be written and the number of others.
func saveError(o outcome, errs []error) error {
	if len(errs) == 0 {
		return nil
	}
	r := &term.Refusal{Status: term.Status(errs[0]), Text: "output-dir: " + errs[0].Error()}
	if n := len(errs) - 1; n > 0 {
		r.Text += fmt.Sprintf(" (and %d more %s)", n, humanize.Plural(n, "file"))
	}
	r.Next = "meshctl job result " + o.info.Job.JobID() + " --output-dir DIR"
	if slices.ContainsFunc(o.tasks, func(x taskOutcome) bool { return x.exported }) {
		r.Next += " --latest"
	}
	return r
}

// taskDir returns the directory for a task's outputs: dir itself, or dir/task-N if the job has several tasks.
func (o outcome) taskDir(dir string, x taskOutcome) string {
	if o.info.Terms.Shards == 1 {
		return dir
	}
	return filepath.Join(dir, fmt.Sprintf("task-%d", x.Shard))
}

// saveTask writes a task's proof and receipt, then its outputs. It reports each file that is saved under a different
// name.
func (t commands) saveTask(
	ctx context.Context, cl *client.Client, x *taskOutcome, out *outputDir, taskDir string,
) (errs []error) {
	write := func(name string, fill func(io.Writer) error) error {
		return out.write(path.Join(taskDir, name), 0o666, fill)
	}
	if x.Receipt != nil {
		errs = x.savePayment(write)
	}
	dir := filepath.Join(out.root.Name(), taskDir)
	names := nameFiles(runtime.GOOS, x.manifest.Outputs)
	var files []outputFile
	for stream, b := range map[string]record.Blob{"stdout": x.manifest.Stdout, "stderr": x.manifest.Stderr} {
		if b.Size > 0 {
			files = append(files, outputFile{original: stream, name: names.claim("", stream), blob: b, isStream: true})
		}
	}
	for _, out := range x.manifest.Outputs {
		files = append(files, outputFile{original: out.Name, name: names.assigned[out.Name], blob: out.Blob})
	}
	t.download(ctx, cl, write, files)
	for _, f := range files {
		if f.err != nil {
			errs = appendFileError(errs, f.name, f.err)
			continue
		}
		path := filepath.Join(dir, f.name)
		switch {
		case f.name == f.original:
		case f.isStream:
			t.State("saved", fmt.Sprintf("the module's %s as %s, because %s is one of its output files",
				f.original, path, filepath.Join(dir, f.original)))
		default:
			jobspec.Put(&x.renamed, f.original, f.name)
			t.State("saved", fmt.Sprintf("/out/%s as %s, because its name is taken or not allowed on this system",
				f.original, path))
		}
	}
	return errs
}

// savePayment writes a task's receipt, and the proof that the ledger has paid it.
func (x *taskOutcome) savePayment(write writeFunc) (errs []error) {
	proof, err := x.proof.MarshalText()
	errs = appendFileError(errs, proofName, err)
	for name, b := range map[string][]byte{proofName: proof, receiptName: x.Receipt.Raw()} {
		errs = appendFileError(errs, name, write(name, func(w io.Writer) error {
			_, err := w.Write(b)
			return err
		}))
	}
	return errs
}

const maxFileName = 255 // maximum length of a file name in bytes

// fileNames assigns each of a task's files a unique name that is valid on the local file system.
type fileNames struct {
	system   string            // a value of runtime.GOOS
	assigned map[string]string // local names of files and directories, by their path under /out
	taken    map[string]bool   // set of file names in use, normalised by the key method
	last     map[string]int    // last numeric suffix used to make each normalised file name unique
}

// nameFiles assigns local file names to a task's outputs. Outputs that can keep their names are handled first, so
// that a renamed output cannot take another output's name.
func nameFiles(system string, outputs []record.Output) fileNames {
	f := fileNames{
		system, map[string]string{},
		map[string]bool{proofName: true, receiptName: true, jobFileName: true, indexName: true}, map[string]int{},
	}
	for _, mayChange := range []bool{false, true} {
		for _, o := range outputs {
			f.assign(o.Name, mayChange)
		}
	}
	return f
}

func (f fileNames) assign(output string, mayChange bool) {
	dir, end := "", -1
	for part := range strings.SplitSeq(output, "/") {
		end += 1 + len(part)
		if f.assigned[output[:end]] == "" {
			name := f.escape(part)
			if !mayChange && (name != part || f.taken[f.key(dir+name)]) {
				return
			}
			f.assigned[output[:end]] = f.claim(dir, name)
		}
		dir = f.assigned[output[:end]] + "/"
	}
}

// claim reserves a file name in dir. The dir argument is empty or ends with a slash. If the name is taken or too
// long, a number is inserted before its extension.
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

// key returns the same string for names that the file system treats as equal.
func (f fileNames) key(name string) string {
	if f.system == "windows" || f.system == "darwin" {
		return strings.ToLower(strings.ToUpper(norm.NFD.String(name)))
	}
	return name
}

var windowsDevice = regexp.MustCompile(`(?i)^(con|conin\$|conout\$|prn|aux|nul|(com|lpt)[0-9¹²³]) *(\.|$)`)

// escape percent-encodes the bytes of a path element that the file system does not allow.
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
