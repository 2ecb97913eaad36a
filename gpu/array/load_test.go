package array_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/array"
)

func tempFile(t *testing.T, data []byte) string {
	path := filepath.Join(t.TempDir(), "data")
	writeFile(t, path, data)
	return path
}

// npzFile returns an archive whose arrays are named arr_0, arr_1 and so on.
func npzFile(method uint16, members ...[]byte) []byte {
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	for i, member := range members {
		header := &zip.FileHeader{Name: fmt.Sprintf("arr_%d.npy", i), Method: method}
		must(must(archive.CreateHeader(header)).Write(member))
	}
	must(0, archive.Close())
	return file.Bytes()
}

func threeRows() []byte { return npyFile("<i2", "False", "(3, 2)", []int16{1, 2, 3, 4, 5, 6}) }

func TestLoadRowsEqualsASliceOfLoad(t *testing.T) {
	columnMajor := npyFile("<c8", "True", "(3, 2)", []float32{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12})
	for _, file := range [][]byte{
		threeRows(), columnMajor, npzFile(zip.Store, threeRows()), npzFile(zip.Deflate, columnMajor),
		[]byte("a,b\n1,2\n3,4.5\n5,6\n"),
	} {
		path := tempFile(t, file)
		if shape := must(array.FileShape(path)); fmt.Sprint(shape) != "[3 2]" {
			t.Errorf("%q has the shape %v", file, shape)
		}
		for _, rows := range [][2]int{{0, 1}, {1, array.End}, {-2, -1}, {2, 1}, {7, 9}} {
			have := must(array.LoadRows(path, rows[0], rows[1]))
			want := must(array.Load(path)).At(array.Range(rows[0], rows[1]))
			if fmt.Sprint(have, have.Shape()) != fmt.Sprint(want, want.Shape()) {
				t.Errorf("rows %v of %q are %v, want %v", rows, file, have, want)
			}
		}
	}
}

func TestLoadRowsOfAFileLargerThanAnyArray(t *testing.T) {
	header := npyFile("|u1", "False", "(1073741824, 3)", []byte{})
	path := tempFile(t, header)
	must(0, os.Truncate(path, int64(len(header))+3<<30)) // The file is sparse.
	if have := must(array.LoadRows(path, -1, array.End)).String(); have != "[[0 0 0]]" {
		t.Errorf("the last row is %s", have)
	}
	if _, err := array.Load(path); !strings.Contains(fmt.Sprint(err), "with LoadRows") {
		t.Errorf("Load returns %v", err)
	}
}

func TestLoadByName(t *testing.T) {
	second := npyFile("|u1", "False", "(4,)", []byte("WXYZ"))
	var bomb bytes.Buffer
	archive := zip.NewWriter(&bomb)
	must(archive.CreateRaw(&zip.FileHeader{Name: "x.npy", Method: zip.Deflate, UncompressedSize64: 5 << 30}))
	must(0, archive.Close())
	for _, test := range []struct {
		file       []byte
		name, want string
	}{
		{npzFile(zip.Store, threeRows(), second), "/arr_1", "[87 88 89 90]"},
		{npzFile(zip.Deflate, threeRows(), second), "/arr_1.npy", "[87 88 89 90]"},
		{npzFile(zip.Store, threeRows(), second), "", `named ["arr_0" "arr_1"]`},
		{npzFile(zip.Store, second), "/x", `named ["arr_0"]`},
		{npzFile(zip.Store), "", "no .npy files"},
		{npzFile(zip.Store, second)[:100], "", "damaged or incomplete"},
		{bytes.Replace(npzFile(zip.Store, second), []byte("WXYZ"), []byte("WXYz"), 1), "", "checksum"},
		{bomb.Bytes(), "", "the limit is 4 GiB"},
		{second, "/x", `remove "/x"`},
		{[]byte("who,km/h\nAda,16777217\nBo,2\n"), "/km/h", "[16777217 2]"},
	} {
		if have, _ := array.Load(tempFile(t, test.file) + test.name); !strings.Contains(have.String(), test.want) {
			t.Errorf("%q of %q gives %v, want %s", test.name, test.file, have, test.want)
		}
	}
}

func TestLoadKeepsTheCellsOfATable(t *testing.T) {
	have := must(must(array.Load(tempFile(t, []byte("1700000001,0.1\n")))).Float64s())
	if fmt.Sprint(have) != "[1.700000001e+09 0.1]" {
		t.Errorf("the cells are %v", have)
	}
}

// FuzzLoadArchive checks that a changed byte in an archive gives the same array or an error.
func FuzzLoadArchive(f *testing.F) {
	const mutations = 200
	random := rand.New(rand.NewPCG(1, 2))
	for i := range mutations {
		f.Add(i%2 == 0, uint16(random.Uint32()), byte(random.Uint32()))
	}
	f.Fuzz(func(t *testing.T, isCompressed bool, position uint16, value byte) {
		file := npzFile(zip.Store, threeRows())
		if isCompressed {
			file = npzFile(zip.Deflate, threeRows())
		}
		file[int(position)%len(file)] = value
		if a := load(t, file); a.Err() == nil && a.String() != "[[1 2]\n [3 4]\n [5 6]]" {
			t.Errorf("the archive gives %v", a)
		}
	})
}
