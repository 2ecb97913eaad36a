package cmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/term"
)

type fatalf interface{ Fatalf(string, ...any) }

// saveFiles saves some texts as a job's outputs.
func saveFiles(t fatalf, dir, job string, files map[string]string) {
	saveJob(t, dir, savedJob{id: job}, files)
}

func saveJob(t fatalf, dir string, job savedJob, files map[string]string) {
	job.taken = map[string]bool{}
	for name := range files {
		job.taken[strings.Split(name, "/")[0]] = true
	}
	d, err := openOutputDir(context.Background(), dir, job)
	if err != nil {
		t.Fatalf("%v", err)
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		err = errors.Join(err, d.write(name, 0o666, func(w io.Writer) error {
			_, err := io.WriteString(w, files[name])
			return err
		}))
	}
	if err := errors.Join(err, d.close()); err != nil {
		t.Fatalf("%v", err)
	}
}

// textsIn returns the regular files below a directory, except for indexes.
func textsIn(dir string) map[string]string {
	texts := map[string]string{}
	fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && e.Name() != indexName {
			text, _ := os.ReadFile(filepath.Join(dir, name))
			texts[name] = string(text)
		}
		return err
	})
	return texts
}

func TestEarlierResultsAndFilesInTheWayMoveAside(t *testing.T) {
	dir := t.TempDir()
	saveFiles(t, dir, "first", map[string]string{"model": "old", "plots/loss": "plot"})
	os.WriteFile(filepath.Join(dir, "notes"), []byte("mine"), 0o666)
	os.WriteFile(filepath.Join(dir, "job.yaml"), []byte("by hand"), 0o666)
	saveFiles(t, dir, "second", map[string]string{"model": "half", "job.yaml": "generated"})
	saveFiles(t, dir, "second", map[string]string{"model": "new"}) // A job's later state supersedes its earlier one.
	want := map[string]string{
		"model": "new", "job.yaml": "generated", "notes": "mine",
		"earlier-1/model": "old", "earlier-1/plots/loss": "plot", "earlier-1/job.yaml": "by hand",
	}
	if got := textsIn(dir); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if _, err := os.Stat(filepath.Join(dir, "plots")); err == nil {
		t.Error("the earlier job's directory is still there")
	}
}

func TestInputsStayAndAFailedJobDisplacesNothing(t *testing.T) {
	dir := t.TempDir()
	saveFiles(t, dir, "train", map[string]string{"model": "weights", "log": "losses"})
	read := findReadResults(map[string][]string{filepath.Join(dir, "model"): nil})
	saveJob(t, dir, savedJob{id: "test", read: read}, map[string]string{"score": "good"})
	saveJob(t, dir, savedJob{id: "bad", hasFailed: true}, map[string]string{"score": "half"})
	want := map[string]string{"model": "weights", "score": "good", "earlier-1/log": "losses", "failed-bad/score": "half"}
	if got := textsIn(dir); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOnlyResultsThatTheJobHasReadStay(t *testing.T) {
	dir, copied := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	os.WriteFile(copied, []byte("same"), 0o666)
	saveFiles(t, dir, "first", map[string]string{
		"copy": "same", "empty": "", "changed": "old", "d/sent": "same", "d/skipped": "same",
	})
	read := findReadResults(map[string][]string{
		copied: nil, filepath.Join(dir, "empty"): nil, filepath.Join(dir, "changed"): nil, filepath.Join(dir, "d"): {"sent"},
	})
	saveFiles(t, dir, "first", map[string]string{"changed": "later"})
	saveJob(t, dir, savedJob{id: "second", read: read}, nil)
	want := map[string]string{
		"empty": "", "d/sent": "same",
		"earlier-1/copy": "same", "earlier-1/changed": "later", "earlier-1/d/skipped": "same",
	}
	if got := textsIn(dir); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestIgnoredOutputDirectoryInAnInputNeedsNoDecision(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	if out, err := exec.Command("git", "init").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	createFile("data.csv", "1")
	saveFiles(t, "out", "first", map[string]string{"model.bin": "old", "plots/loss": "plot"})
	saveFiles(t, "out", "second", map[string]string{"model.bin": "new", "stdout": "text"})
	saveJob(t, "out", savedJob{id: "bad", hasFailed: true}, map[string]string{"model.bin": "half"})
	for _, c := range []struct{ ignored, outputDir, send, ownFile, want string }{
		{"/out/", "out", "", "", "[.gitignore data.csv]"},
		{"out/*", "./out/", "", "", "[.gitignore data.csv]"},
		{"/out/", "out", "out/model.bin", "", "[.gitignore data.csv out/model.bin]"},
		{"/out/", "other", "", "", "ignored by git: out"},
		{"/out/", "", "", "", "ignored by git: out"},
		{"*.bin", "out", "", "", "out/model.bin"},
		{"/out/", "out", "", "out/notes", "ignored by git: out"},
	} {
		os.WriteFile(".gitignore", []byte(c.ignored), 0o666)
		createFile(c.ownFile, "mine")
		settings := []jobspec.Setting{{Option: "input", Text: "d=" + dir}, {Option: "send", Text: cmp.Or(c.send, "none")}}
		job, err := jobspec.Read(settings)
		if err != nil {
			t.Fatal(err)
		}
		job.Supersede(settings, savedResults(c.outputDir))
		err = jobspec.ListDirectories(term.Terminal{Err: io.Discard}, job.Inputs)
		got := fmt.Sprint(job.LocalSources(settings)[dir], err)
		if !strings.Contains(got, c.want) || (err == nil) != strings.HasPrefix(c.want, "[") {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestFilesOfAKilledSaveMoveAsideToo(t *testing.T) {
	dir := t.TempDir()
	saveFiles(t, dir, "first", map[string]string{"a": "1"})
	d, err := openOutputDir(t.Context(), dir, savedJob{id: "killed"})
	if err != nil {
		t.Fatal(err)
	}
	d.write("b", 0o666, func(io.Writer) error { return nil })
	d.release()
	saveFiles(t, dir, "third", map[string]string{"c": "3"})
	want := map[string]string{"earlier-1/a": "1", "earlier-2/b": "", "c": "3"}
	if got := textsIn(dir); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Each save opens the index anew, so the lock excludes goroutines just as it does processes.
func TestSimultaneousSavesDoNotMix(t *testing.T) {
	const jobs = 4
	dir := t.TempDir()
	var saving sync.WaitGroup
	for i := range jobs {
		job := fmt.Sprint(i)
		saving.Go(func() { saveFiles(t, dir, job, map[string]string{"stdout": job, "a" + job: job, "b" + job: job}) })
	}
	saving.Wait()
	texts := textsIn(dir)
	for name, job := range texts {
		if texts[filepath.ToSlash(filepath.Join(filepath.Dir(name), "stdout"))] != job || len(texts) != 3*jobs {
			t.Fatalf("got %v", texts)
		}
	}
}

// The invariant is that a text which the user or another job has written stays somewhere in the directory.
func TestSavingLosesNothing(t *testing.T) {
	paths := rapid.SampledFrom([]string{"a", "b", "a/a", "a/b", "a/b/c", "earlier-1", "earlier-2/a"})
	rapid.Check(t, func(r *rapid.T) {
		dir := t.TempDir()
		var written []string
		for step := range rapid.IntRange(1, 8).Draw(r, "steps") {
			files := map[string]string{}
			for _, name := range rapid.SliceOfN(paths, 1, 3).Draw(r, "names") {
				overlaps := func(other string) bool {
					return strings.HasPrefix(name, other+"/") || strings.HasPrefix(other, name+"/")
				}
				if !slices.ContainsFunc(slices.Collect(maps.Keys(files)), overlaps) {
					files[name] = fmt.Sprint(step, name)
				}
			}
			if rapid.Bool().Draw(r, "is a job") {
				saveFiles(r, dir, fmt.Sprint(step), files)
			} else {
				maps.DeleteFunc(files, func(name, text string) bool { return !createFile(filepath.Join(dir, name), text) })
			}
			written = slices.AppendSeq(written, maps.Values(files))
			have := textsIn(dir)
			for name, text := range files {
				if have[name] != text {
					r.Fatalf("%s has %q, want %q", name, have[name], text)
				}
			}
			if got := slices.Sorted(maps.Values(have)); !slices.Equal(got, slices.Sorted(slices.Values(written))) {
				r.Fatalf("the directory has %q, want %q", got, written)
			}
		}
	})
}

func createFile(path, text string) bool {
	_, err := os.Lstat(path)
	return err != nil && os.MkdirAll(filepath.Dir(path), 0o777) == nil && os.WriteFile(path, []byte(text), 0o666) == nil
}

func TestEditedOutputSurvivesAnotherDownloadOfItsJob(t *testing.T) {
	dir := t.TempDir()
	saveFiles(t, dir, "job", map[string]string{"report": "draft"})
	os.WriteFile(filepath.Join(dir, "report"), []byte("edits"), 0o666)
	saveFiles(t, dir, "job", map[string]string{"report": "draft"})
	want := map[string]string{"report": "draft", "earlier-1/report": "edits"}
	if got := textsIn(dir); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOutputsStayInsideTheirDirectory(t *testing.T) {
	outside, dir := t.TempDir(), t.TempDir()
	secret := filepath.Join(outside, "secret")
	if err := errors.Join(os.WriteFile(secret, []byte("mine"), 0o600), os.Symlink(outside, filepath.Join(dir, "out")),
		os.Symlink(secret, filepath.Join(dir, "link"))); err != nil {
		t.Skip("no symbolic links here: ", err)
	}
	files := map[string]string{"a/b/" + strings.Repeat("c", maxFileName): "long", "out/secret": "theirs", "link": "theirs"}
	saveFiles(t, dir, "job", files)
	if got := textsIn(outside); !maps.Equal(got, map[string]string{"secret": "mine"}) {
		t.Errorf("the directory outside has %v", got)
	}
	if got := textsIn(dir); !maps.Equal(got, files) {
		t.Errorf("got %v, want %v", got, files)
	}
}

func TestFailedDownloadLeavesNoFile(t *testing.T) {
	dir, full := t.TempDir(), errors.New("disk full")
	d, err := openOutputDir(t.Context(), dir, savedJob{id: "job"})
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	err = d.write("half", 0o666, func(w io.Writer) error {
		io.WriteString(w, "some")
		return full
	})
	if left := textsIn(dir); !errors.Is(err, full) || len(left) > 0 {
		t.Errorf("got %v, and the files %v", err, left)
	}
}
