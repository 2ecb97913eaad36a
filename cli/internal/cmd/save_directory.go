package cmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"

	"lukechampine.com/blake3"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

// indexName is the file in an output directory that lists the latest job's results there. Whoever saves into the
// directory holds a lock on it, so it is rewritten in place and never renamed. During a save, it grows by an
// outputIndex for each file, so that the next job moves those files aside even if the process is killed.
const indexName = ".outputs.json"

// These prefixes start the names of the subdirectories for earlier results, and for those of a failed job.
const asidePrefix, failedPrefix = "earlier-", "failed-"

type outputIndex struct {
	Job   string            `json:"job"`
	Files map[string]string `json:"files"` // the BLAKE3 hash of each file as it was saved, by its path
}

// An outputDir receives one job's files, and destroys nothing else. An earlier job's results, and whatever is in the
// way, move to a new subdirectory. No name can leave the directory through `..` or a symlink. Its method write is safe
// for concurrent use.
type outputDir struct {
	root      *os.Root
	indexFile *os.File

	mu    sync.Mutex
	index outputIndex
	taken map[string]bool // the first elements of the paths that the job will write
	aside string          // the subdirectory; empty until something has moved
	moved int
}

// makeDir creates the output directory. `meshctl submit` calls it before submitting, so that a bad path fails before
// the job is paid for.
func makeDir(dir string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return term.PlainError(err)
	}
	return nil
}

// A savedJob is what an output directory needs to know about the job that it receives.
type savedJob struct {
	id        string
	hasFailed bool
	taken     map[string]bool // the first elements of its paths
	read      readResults
}

// openOutputDir prepares a directory for a job, and waits while another process saves into it. A failed job gets a
// subdirectory instead, unless the directory is empty or its own.
func openOutputDir(ctx context.Context, dir string, job savedJob) (*outputDir, error) {
	d, earlier, err := lockOutputDir(ctx, dir)
	if err != nil {
		return nil, term.PlainError(err)
	}
	d.taken, d.index = job.taken, outputIndex{job.id, map[string]string{}}
	switch {
	case earlier.Job == job.id:
		maps.Copy(d.index.Files, earlier.Files)
	case job.hasFailed && !d.isEmpty():
		d.release()
		job.hasFailed = false
		return openOutputDir(ctx, filepath.Join(dir, failedPrefix+job.id), job)
	default:
		err = d.moveResults(earlier, job)
	}
	if err == nil {
		err = d.rewriteIndex()
	}
	if err != nil {
		d.release()
		return nil, term.PlainError(err)
	}
	return d, nil
}

// lockOutputDir opens and locks a directory, and reads its index.
func lockOutputDir(ctx context.Context, dir string) (d *outputDir, earlier outputIndex, err error) {
	if err := makeDir(dir); err != nil {
		return nil, earlier, err
	}
	d = new(outputDir)
	if d.root, err = os.OpenRoot(dir); err != nil {
		return nil, earlier, err
	}
	if d.indexFile, err = d.root.OpenFile(indexName, os.O_RDWR|os.O_CREATE, 0o666); err != nil {
		return nil, earlier, errors.Join(err, d.root.Close())
	}
	// Some cluster file systems have no locks. A paid result is saved there all the same.
	if err := localnode.AwaitLock(ctx, d.indexFile); err != nil && ctx.Err() != nil {
		d.release()
		return nil, earlier, err
	}
	return d, readIndex(d.indexFile), nil
}

// readIndex returns what an index lists. A damaged one lists nothing, so that only files in the way move.
func readIndex(r io.Reader) (index outputIndex) {
	for decoder := json.NewDecoder(r); decoder.Decode(&index) == nil; {
	}
	return index
}

// savedResults returns the paths, without links, of what earlier jobs have saved in an output directory. That includes
// the results that have moved aside, and those of failed jobs.
func savedResults(dir string) (paths []string) {
	if dir == "" {
		return nil
	}
	if dir = realPath(dir); dir == "" {
		return nil
	}
	for _, pattern := range []string{".", asidePrefix + "*", failedPrefix + "*"} {
		indexes, _ := fs.Glob(os.DirFS(dir), path.Join(pattern, indexName))
		for _, index := range indexes {
			text, _ := os.ReadFile(filepath.Join(dir, index)) // The files of an unreadable index need a decision.
			for name := range readIndex(bytes.NewReader(text)).Files {
				paths = append(paths, filepath.Join(dir, path.Dir(index), name))
			}
		}
	}
	return paths
}

func (d *outputDir) isEmpty() bool {
	entries, err := fs.ReadDir(d.root.FS(), ".")
	return err == nil && len(entries) == 1 // That is the index.
}

// moveResults moves the previous job's results aside with their index. Those that the new job has read stay, and
// count as the user's own files from then on.
func (d *outputDir) moveResults(earlier outputIndex, job savedJob) error {
	for _, name := range slices.Sorted(maps.Keys(earlier.Files)) {
		if name != jobFileName && job.read.has(filepath.Join(d.root.Name(), name)) {
			delete(earlier.Files, name)
		} else if err := d.moveResult(name); err != nil {
			return err
		}
	}
	if d.moved == 0 {
		return nil
	}
	text, err := json.Marshal(earlier)
	return cmp.Or(err, d.root.WriteFile(path.Join(d.aside, indexName), text, 0o666))
}

// moveResult moves a file of an earlier job if it is still there, and removes the directories that this leaves empty.
func (d *outputDir) moveResult(name string) error {
	if info, err := d.root.Lstat(name); err != nil || !info.Mode().IsRegular() || name == indexName {
		return nil
	}
	if err := d.moveAside(name); err != nil {
		return err
	}
	for dir := path.Dir(name); dir != "." && d.isDirectory(dir); dir = path.Dir(dir) {
		_ = d.root.Remove(dir) // This fails if the directory has other files.
	}
	return nil
}

func (d *outputDir) isDirectory(name string) bool {
	info, err := d.root.Lstat(name)
	return err == nil && info.IsDir()
}

func (d *outputDir) moveAside(name string) error {
	for n := 1; d.aside == ""; n++ {
		candidate := fmt.Sprint(asidePrefix, n)
		if d.taken[candidate] {
			continue
		}
		if err := d.root.Mkdir(candidate, 0o777); err == nil {
			d.aside = candidate
		} else if !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	to := path.Join(d.aside, name)
	if err := d.root.MkdirAll(path.Dir(to), 0o777); err != nil {
		return err
	}
	if info, err := d.root.Lstat(to); err == nil { // A directory of earlier results has kept other files too.
		return d.merge(name, info)
	}
	d.moved++
	return d.root.Rename(name, to)
}

// merge moves a directory's entries into the directory of its name that the subdirectory has already.
func (d *outputDir) merge(dir string, there fs.FileInfo) error {
	if !there.IsDir() || !d.isDirectory(dir) {
		return fs.ErrExist
	}
	entries, err := fs.ReadDir(d.root.FS(), dir)
	for _, e := range entries {
		err = cmp.Or(err, d.moveAside(path.Join(dir, e.Name())))
	}
	return cmp.Or(err, d.root.Remove(dir))
}

// write saves one of the job's files. It replaces only a file with the same bytes, or an unchanged one of this job.
func (d *outputDir) write(name string, mode fs.FileMode, fill func(io.Writer) error) error {
	hash := blake3.New(len(record.Ref{}), nil)
	part, err := d.writeTemporary(mode, func(w io.Writer) error { return fill(io.MultiWriter(w, hash)) })
	if err != nil {
		return err
	}
	defer d.root.Remove(part)
	sum, present := record.Ref(hash.Sum(nil)).String(), d.hashOf(name)

	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.makeParents(path.Dir(name)); err != nil {
		return err
	}
	isReplaceable := present != "" && (present == sum || present == d.index.Files[name])
	if _, err := d.root.Lstat(name); err == nil && !isReplaceable {
		if err := d.moveAside(name); err != nil {
			return err
		}
	}
	if err := d.root.Rename(part, name); err != nil {
		return err
	}
	d.index.Files[name] = sum
	return json.NewEncoder(d.indexFile).Encode(outputIndex{d.index.Job, map[string]string{name: sum}})
}

// writeTemporary fills a new file. Its name is random, because one derived from an output's could be taken or too long.
func (d *outputDir) writeTemporary(mode fs.FileMode, fill func(io.Writer) error) (name string, err error) {
	name = "." + rand.Text() + ".part"
	f, err := d.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return "", err
	}
	if err = errors.Join(fill(f), f.Close()); err != nil {
		d.root.Remove(name)
	}
	return name, err
}

// hashOf returns the hash of a regular file, or "" if there is none that can be read.
func (d *outputDir) hashOf(name string) string {
	if info, err := d.root.Lstat(name); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	f, err := d.root.Open(name)
	if err != nil {
		return ""
	}
	defer f.Close()
	sum, _, err := blob.SumReader(f)
	if err != nil {
		return ""
	}
	return sum.String()
}

// makeParents creates a directory and those above it. A file or a link that has one of their names moves aside.
func (d *outputDir) makeParents(dir string) error {
	if dir == "." {
		return nil
	}
	if err := d.makeParents(path.Dir(dir)); err != nil || d.isDirectory(dir) {
		return err
	}
	if _, err := d.root.Lstat(dir); err == nil {
		if err := d.moveAside(dir); err != nil {
			return err
		}
	}
	return d.root.Mkdir(dir, 0o777)
}

// close writes the index, and releases the directory.
func (d *outputDir) close() error {
	defer d.release()
	return d.rewriteIndex()
}

// rewriteIndex replaces the content of the index, and leaves the file's offset at its end.
func (d *outputDir) rewriteIndex() error {
	text, err := json.Marshal(d.index)
	if err != nil {
		return err
	}
	if _, err := d.indexFile.Seek(0, io.SeekStart); err != nil {
		return err
	}
	n, err := d.indexFile.Write(append(text, '\n'))
	return cmp.Or(err, d.indexFile.Truncate(int64(n)))
}

func (d *outputDir) release() {
	d.indexFile.Close()
	d.root.Close()
}
