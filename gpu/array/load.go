package array

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"idlemesh/gpu/array/internal/npz"
	"idlemesh/gpu/array/internal/table"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/npy"
)

const inSandbox = runtime.GOOS == "wasip1"

// Load reads a .npy file, a .npz archive or a table of numbers such as a CSV file, which it tells apart by their
// contents. A name after the path of the file selects an array of an archive or a column of a table: "/in/data/x" is
// NumPy's np.load("/in/data")["x"]. A table's path may end with ?header=N, which says how many rows its header has.
//
// The array has the type of the file, except that float16 becomes float32. A table gives int64 or float64. Uncompressed
// numbers under /in go straight to the device.
//
// With an error, Load returns a failed array, so one check at the end of a computation covers it too.
func Load(path string) (*Array, error) { return load(path, nil) }

// LoadExact is the same as [Load].
func LoadExact(path string) (*Array, error) { return Load(path) }

// LoadRows reads the rows from start to end of a file that [Load] accepts, with the result of At(Range(start, end)).
// Only those rows take device memory, so the file may be larger than the device, and than the largest array.
func LoadRows(path string, start, end int) (*Array, error) {
	return load(path, &span{start, end, 1})
}

// FileShape returns the shape of the array that Load would return. It needs no device memory.
func FileShape(path string) (shape []int, err error) {
	err = catch(func() { withFile(path, func(s arrayFile) { shape = s.shape() }) })
	return shape, err
}

// An arrayFile is an array in an open file.
type arrayFile interface {
	shape() []int
	readAll() *Array
	// readRows takes a range that lies within the first axis.
	readRows(start, n int) *Array
}

// load reads a range of rows from a file, or the whole array if rows is nil.
func load(path string, rows *span) (*Array, error) {
	a := try(func() (a *Array) {
		withFile(path, func(s arrayFile) {
			switch {
			case rows == nil:
				a = s.readAll()
			case len(s.shape()) == 0:
				abort.Errorf("a single number has no rows; read it with Load")
			default:
				selected := rows.resolve(s.shape()[0])
				a = s.readRows(selected.Start, selected.Count)
			}
		})
		return a
	})
	return a, returned(a.failure())
}

// A pathSuffix is what a path says after the name of its file.
type pathSuffix struct {
	name       string // of an array or a column
	headerRows int
}

// withFile calls use with the array at a path, and adds the path to its errors.
func withFile(path string, use func(arrayFile)) {
	selected := pathSuffix{headerRows: table.DetectHeader}
	path, rows, hasHeader := strings.Cut(path, "?header=")
	if hasHeader {
		n, err := strconv.ParseUint(rows, 10, 8)
		if err != nil {
			abort.Errorf("%s: ?header=%s: expected the number of rows in the header, such as 0, 1 or 2", path, rows)
		}
		selected.headerRows = int(n)
	}
	var filePath string
	filePath, selected.name = splitPath(path)
	file, err := os.Open(filePath)
	if inSandbox && errors.Is(err, fs.ErrNotExist) {
		inputs, _ := filepath.Glob("/in/*")
		abort.Errorf("%w; the job has %v, and submit --input NAME=FILE adds /in/NAME", err, inputs)
	}
	abort.On(err)
	defer file.Close()
	if err := abort.Catch(func() { use(openFile(file, selected)) }); err != nil {
		abort.Errorf("%s: %w", filePath, err)
	}
}

// splitPath separates the path of a file from the name of an array or a column that may follow it.
func splitPath(path string) (file, name string) {
	for file = path; file != ""; file = file[:max(0, strings.LastIndex(file, "/"))] {
		stat, err := os.Stat(file)
		if err != nil {
			continue
		}
		if stat.IsDir() {
			break
		}
		return file, strings.TrimPrefix(path[len(file):], "/")
	}
	return path, ""
}

// openFile recognises a file by its contents as a .npz archive, a .npy file or a text table, and opens the array or
// column with the given name.
func openFile(file *os.File, selected pathSuffix) arrayFile {
	stat, err := file.Stat()
	abort.On(err)
	if stat.IsDir() {
		abort.Errorf("this is a directory; name a file in it")
	}
	contents := io.NewSectionReader(file, 0, stat.Size())
	isArchive := npz.IsArchive(contents)
	switch {
	case !isArchive && !npy.IsFile(contents):
		return openTable(file.Name(), contents, selected)
	case selected.headerRows != table.DetectHeader:
		abort.Errorf("only a table has a header; remove ?header= from the path")
	case isArchive:
		return openMember(file, npz.Open(contents, selected.name))
	case selected.name != "":
		abort.Errorf("a .npy file holds one array, which has no name; remove %q from the path", "/"+selected.name)
	}
	return openNPY(file, contents)
}
