//go:build slow

package flagtest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"idlemesh/cli/internal/cmd"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/interrupt"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
)

// reportVariable names the file to which meshctl writes what it hands over.
const reportVariable = "IDLEMESH_TEST_HANDOVER"

// earlySteps lists the handovers after which a command goes on, because it has more to show.
var earlySteps = []string{"bench", "drain", "http", "join", "mesh", "replicas"}

// observedMeshctl is meshctl with an observer. A command exits once it has handed everything over, so it starts no
// node, installs no service and appends no entry.
func observedMeshctl() {
	ctx, stop := interrupt.NotifyContext(context.Background())
	if path := os.Getenv(reportVariable); path != "" {
		report, err := os.Create(path)
		if err != nil {
			panic(err)
		}
		ctx = handover.With(ctx, func(step string, values ...any) {
			dump(report, step, reflect.ValueOf(values))
			if !slices.Contains(earlySteps, step) {
				os.Exit(0)
			}
		})
	}
	code := cmd.Run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// dump writes a line for each value that v holds. Times are rounded distances from now, so that equal runs agree.
func dump(w io.Writer, path string, v reflect.Value) {
	const maxDepth, year2001 = 12, 1e12
	if !v.IsValid() || strings.Count(path, ".") > maxDepth {
		return
	}
	var value any = v
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[record.Millis]() && v.Int() > year2001:
		value = time.Until(time.UnixMilli(v.Int())).Round(10 * time.Minute)
	case kind == reflect.Func:
		value = runtime.FuncForPC(v.Pointer()).Name()
	case kind == reflect.Pointer || kind == reflect.Interface:
		dump(w, path, v.Elem())
		return
	case kind == reflect.Chan || kind == reflect.UnsafePointer || kind == reflect.Struct && !isData(v.Type()):
		value = v.Type()
	case kind == reflect.Struct:
		for i := range v.NumField() {
			dump(w, path+"."+v.Type().Field(i).Name, v.Field(i))
		}
		return
	case kind == reflect.Map:
		for key, element := range v.Seq2() {
			dump(w, fmt.Sprint(path, ".", key), element)
		}
		return
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		value = fmt.Sprintf("%.8x", sha256.Sum256(v.Bytes()))
	case kind == reflect.Slice:
		for i := range v.Len() {
			dump(w, fmt.Sprint(path, ".", i), v.Index(i))
		}
		return
	}
	fmt.Fprintf(w, "%s=%q\n", path, fmt.Sprint(value))
}

// isData reports whether a struct holds settings. Other goroutines may be changing a client or a library's objects.
func isData(t reflect.Type) bool {
	return strings.HasPrefix(t.PkgPath(), "idlemesh/") && t.Name() != "Client"
}

// These are the sources of facts.
const (
	signedJob  = "signed job"
	stdout     = "stdout"
	files      = "files"
	handedOver = "handed over"
)

// A fact is a word at its place in a text, or a line of a dump.
type fact struct{ source, text string }

type observation struct {
	proctest.Result
	facts []fact
}

func intersect(a, b []fact) []fact { return subtract(a, subtract(a, b)) }

func subtract(a, b []fact) []fact {
	inB := map[fact]bool{}
	for _, f := range b {
		inB[f] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(f fact) bool { return inB[f] })
}

var (
	duration = regexp.MustCompile(`[<\d.]+ ?(µs|ms|s)\b`)
	number   = regexp.MustCompile(`[\d.]+( ?[KMG]i?B)?`)
)

// observe runs a command line in a new directory, with a copy of the party's home.
func (w *world) observe(m mode, args []string) (o observation) {
	dir, err := os.MkdirTemp(w.Dir, "run")
	if err != nil {
		return observation{Result: proctest.Result{Code: -1, Err: err}}
	}
	defer os.RemoveAll(dir)
	home := w.Path(m.party)
	if !m.inPlace {
		home = filepath.Join(dir, "home")
		err = copyHome(w.Path(m.party), home)
	}
	cmd := w.Tool(w.Program, append([]string{"--home", home}, args...)...)
	cmd.Dir = dir
	cmd.Env = slices.Concat(cmd.Env, w.env, []string{reportVariable + "=" + dir + ".report"})
	if m.stdin != "" {
		cmd.Stdin = strings.NewReader(m.stdin)
	}
	opensLedger := slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "/in/ledgers/") })
	if opensLedger || m.command == "models publish" { // Two listings of one model must not have the same time.
		w.exclusive.Lock()
		defer w.exclusive.Unlock()
	}
	o.Result = w.Exec(cmd)
	add := func(source, text string) { o.facts = append(o.facts, fact{source, strings.ReplaceAll(text, dir, "")}) }

	printed := duration.ReplaceAllString(o.Stdout, "")
	if m.measures {
		printed = number.ReplaceAllString(printed, "")
	}
	for _, word := range placedWords("", printed) {
		add(stdout, word)
	}
	written, errFiles := wordsOfFiles(dir)
	for _, word := range written {
		add(files, word)
	}
	report, errReport := os.ReadFile(dir + ".report")
	for line := range strings.Lines(string(report)) {
		add(handedOver, line)
	}
	var job strings.Builder
	if id := jobID.FindString(o.Stdout); m.showsJob && id != "" {
		o.Code = 0 // The job was signed and admitted. Whether a provider has run it depends on the machine's load.
		err = cmp.Or(err, w.dumpJob(&job, id))
	}
	for line := range strings.Lines(job.String()) {
		add(signedJob, line)
	}
	if err := cmp.Or(err, errFiles, errReport); err != nil {
		o.Code, o.Err = -1, err
	}
	return o
}

var jobID = regexp.MustCompile(`\bj-\w+`)

// dumpJob writes the terms and the body that the gateway has received, and cancels the job to free the providers.
func (w *world) dumpJob(out io.Writer, id string) error {
	ctx := w.Context()
	info, err := jobspec.FindJob(ctx, w.client, strings.TrimPrefix(id, "j-"))
	if err != nil {
		return err
	}
	body, err := w.client.Body(ctx, info.Terms)
	if err != nil {
		return err
	}
	dump(out, "terms", reflect.ValueOf(info.Terms))
	dump(out, "body", reflect.ValueOf(body))
	return w.client.Cancel(ctx, info.Job)
}

func placedWords(name, text string) (words []string) {
	if !utf8.ValidString(text) {
		return []string{fmt.Sprintf("%s=%.8x", name, sha256.Sum256([]byte(text)))}
	}
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || r == ':' || r == ',' }
	for i, line := range strings.Split(text, "\n") {
		for j, word := range strings.FieldsFunc(line, isSeparator) {
			words = append(words, fmt.Sprintf("%s:%d:%d=%s", name, i, j, word))
		}
	}
	return words
}

// settingInHome matches the files of a home that hold settings. The others are caches and state that depend on timing.
var settingInHome = regexp.MustCompile(`^/home/(policy.yaml|(node.)?key|mesh.cbor|(node|embedded)/bench[^/]*)$`)

// wordsOfFiles returns the names and words of the files in a run's directory. Of a large file it has only the name.
func wordsOfFiles(dir string) (words []string, _ error) {
	const maxSize = 16 << 10
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, dir)
		switch {
		case err != nil:
			return err
		case !entry.Type().IsRegular() || strings.HasPrefix(name, "/home/") && !settingInHome.MatchString(name):
			return nil
		}
		text, err := os.ReadFile(path)
		words = append(words, name)
		if len(text) <= maxSize {
			words = append(words, placedWords(name, string(text))...)
		}
		return err
	})
	return words, err
}

// copyHome copies a home without the directory of its running node.
func copyHome(from, to string) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case name == "/node":
			return fs.SkipDir
		case entry.IsDir():
			return os.Mkdir(to+name, 0o700)
		}
		text, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) { // The node has renamed a temporary file.
			return nil
		} else if err != nil {
			return err
		}
		return os.WriteFile(to+name, text, 0o600)
	})
}
