package table

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf16"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/textfile"
)

// describe returns a file's shape, cells and notices, or its error. The column may end with ? and the header's rows.
func describe(file, column string) (description string) {
	err := abort.Catch(func() {
		column, rows, hasRows := strings.Cut(column, "?")
		headerRows := DetectHeader
		if hasRows {
			headerRows = int(rows[0] - '0')
		}
		t := Scan(io.NewSectionReader(strings.NewReader(file), 0, int64(len(file))), column, headerRows)
		n := t.Shape[0] * (t.end - t.start)
		if t.IsInteger {
			cells := make([]int64, n)
			t.Integers(0, cells)
			description = fmt.Sprint(t.Shape, " int ", cells, t.Notices)
			return
		}
		cells := make([]float64, n)
		t.Floats(0, cells)
		t.CheckFloats()
		description = fmt.Sprint(t.Shape, cells, t.Notices)
	})
	if err != nil {
		return err.Error()
	}
	return description
}

func inUTF16(order binary.ByteOrder, text string) string {
	data, _ := binary.Append(nil, order, utf16.Encode([]rune("\ufeff"+text)))
	return string(data)
}

func variants() []string {
	return []string{
		"1.5,2\n-3,4\n", "1.5,2\r\n-3,4", "1.5,2\r-3,4\r", "\ufeff1.5,2\n-3,4\n", "a,b\n1.5,2\n-3,4\n",
		"1.5\t2\n-3\t4\n", "1.5|2\n-3|4\n", "a;b\n1,5;2\n-3;4\n", "sep=;\n1,5;2\n-3;4\n", "\"1,5\",2\n-3,\"4\"\n",
		"\n1.5,2\n\n-3,4\n \n", "a,b,\n1.5,2,\n-3,4,\n", "1.5,2,,\n-3,4\n", ",a,b\n0,1.5,2\n1,-3,4\n",
		",0,1\nx,1.5,2\ny,-3,4\n", "# a b\n 1.5e+00   2 \n-3 4\n", " 1.5 , 2\n-3, +4\n", "\"a;\nb\",é\n1.5,2\n-3,4\n",
		"Sales\n\na,b\n1.5,2\n-3,4\n", "Sales 2026;\nsecond line;\n;\na;b\n1,5;2\n-3;4\n", "Sales\n1.5,2\n-3,4\n",
		inUTF16(binary.LittleEndian, "a😀\tb\r\n1.5\t2\r\n-3\t4\r\n"), inUTF16(binary.BigEndian, "1.5,2\n-3,4"),
	}
}

func TestVariantsGiveTheSameCells(t *testing.T) {
	for _, file := range variants() {
		if have := describe(file, ""); !strings.HasPrefix(have, "[2 2] [1.5 2 -3 4]") {
			t.Errorf("%q gives %s", file, have)
		}
	}
}

func TestNoticesAndErrors(t *testing.T) {
	for _, test := range []struct{ file, column, want string }{
		{"9007199254740993,1\n", "", "[1 2] int [9007199254740993 1]"},
		{"1\t\t3\n#N/A\t5\t\n", "", "[1 NaN 3 NaN 5 NaN] [has missing values, which become NaN: 3, the first on line 1"},
		{"1\n \n2\n", "", "[3 1] [1 NaN 2]"},
		{"\n1\n2\n", "", "line 1 is blank"},
		{"\nx\n1\n", "", "[1 1] int [1]"},
		{"1\n\n2\n", "", "[3 1] [1 NaN 2]"},
		{"x\n\n1\n\n\n2\n\n", "", "[5 1] [NaN 1 NaN NaN 2]"},
		{"x\r\r\n1\r\r\n2\r\r\n", "", "[2 1] int [1 2]"},
		{"a\tb\n\t\n1\t2\n\t\n", "", "[3 2] [NaN NaN 1 2 NaN NaN]"},
		{",\nNA,\n1,2\n", "", "[3 2] [NaN NaN NaN NaN 1 2]"},
		{"who,x\nAda,\nBob,1\n", "x", "[2] [NaN 1]"},
		{"a,b\nTRUE,1\nFalse,−2\n", "", "[2 2] int [1 1 0 -2]"},
		{"False,True\n50,3\n4,43\n", "", "[2 2] int [50 3 4 43] [has the header"},
		{"true,pred\n1,0\n", "", "[1 2] int [1 0] [has the header"},
		{"True,5\n,6\nFalse,7\n", "", "[3 2] [1 5 NaN 6 0 7]"},
		{"1,5 200,5\n2,5 300,25\n", "", "line 1 may have commas between its cells or as decimal marks"},
		{"1\u202f234,5\n", "", "line 1 may have commas"},
		{"a,b\n1 234,5\n", "", "[1 2] int [1234 5]"},
		{"1.5,\"1,200\"\n", "", "[1 2] [1.5 1200]"},
		{"\"1,234,567\",\"1,200\"\n", "", "[1 2] int [1234567 1200]"},
		{"1.234;5,5\n1.000;1\u202f000\n2.000;3\n4;5.000\n\n\n\n\n", "", "[1234 5.5 1000 1000 2000 3 4 5000]"},
		{"1.5,\"1,20\"\n", "", "one decimal mark"},
		{"x\n1\n\"\"\n2\n", "", "[3 1] [1 NaN 2]"},
		{"1,2\n,\n", "", "[2 2] [1 2 NaN NaN]"},
		{"a,\xe9\n1,2\n", "", "line 1: the text is not UTF-8"},
		{"a,b\nm,kg\n1,2\n", "", "line 2 has no number, so it may be a second header"},
		{"a,b\nm,kg\n1,2\n", "b?2", "[1] int [2]"},
		{"a,b\nNA,NA\n1,2\n", "", "[2 2] [NaN NaN 1 2]"},
		{"Wert\n1,5\n2,25\n", "", "or the header of one column with decimal commas"},
		{"sep=;\nWert\n1,5\n2,25\n", "", "[2 1] [1.5 2.25]"},
		{"Sales, 2026\na,b,c\n1,2,3\n", "", "[1 3] int [1 2 3]"},
		{"a,b\n1,2,3\n", "", "line 1 has 2 cells, but line 2 has 3"},
		{",a\n7,1\n", "", "skipped as an index"},
		{"0,1\n5,6\n", "", "line 1 counts from 0, so it may be a row or the header"},
		{"0\n5.5\n", "", "line 1 counts from 0"},
		{"0,1\n5,6\n", "?0", "[2 2] int [0 1 5 6]"},
		{"0,1\n5,6\n", "?1", "[1 2] int [5 6]"},
		{"# x,y\n1,2\n3,4\n", "?1", "line 2 has numbers, and ?header"},
		{"Sales\n1.5,2\n3,4\n", "?1", "line 2 has numbers, and ?header"},
		{"Sales\nwho,b\nAda,0\nBob,4\n", "b?2", "line 3 has numbers, and ?header"},
		{"Sales\na,b\nm,kg\n3,4\n", "?2", "[1 2] int [3 4]"},
		{"Sales\nid,2020\n3,4\n", "?1", "[1 2] int [3 4]"},
		{"Sales\n0,1\n3.5,4\n", "?1", "[1 2] [3.5 4]"},
		{"2020,2021\n3,4\n", "?1", "[1 2] int [3 4]"},
		{"id,genres\n1,Action|Comedy\n2,Crime|Drama\n3,War\n4,a|b\n", "id", "[4] int [1 2 3 4]"},
		{"note,x\na; b,1.5\nc; d,2\n", "x", "[2] [1.5 2]"},
		{"# of items,price\n1,2\n3,4\n", "", "[2 2] int [1 2 3 4]"},
		{"# of items,price\n1,2\n3,4\n", "price", "[2] int [2 4]"},
		{"# of items,price\r\r\n1,2\r\r\n", "# of items", "[1] int [1]"},
		{"# of items,price,kind\n1,2,price\n3,4,tax\n", "price", "[2] int [2 4]"},
		{"# run 7\n# x y\n1 2\n3 4\n", "x", "[2] int [1 3]"},
		{"# x y\n1 2\n3 z\n", "y", "line 3, column 2"},
		{"# y,x\nx,y\n1,2\n", "x", "[1] int [1]"},
		{"# x by year\nx,2020\n1,2\n", "x", "[1] int [1]"},
		{"# x is small\n1,2\n", "x", "exactly one column"},
		{"net price\n1\n2\n", "price", "exactly one column"},
		{"who,time,x\nAda,1700000001,0.5\n", "time", "[1] int [1700000001]"},
		{"a,b\n1,2\n", "c", `one column "c", but begins with ["a" "b"]`},
		{"a,a\n1,2\n", "a", "exactly one column"},
		{"99999999999999999999\n", "", "does not fit in int64"},
		{"1e999\n", "", "too large for float64"},
		{"# c\na,b\n1,x\n", "", `line 3, column 2: "x" is not a number`},
		{"5%\n6\n", "", `line 1, column 1: "5%" is not a number`},
		{"1\n0x10p0\n", "", "is not a number"},
		{"id,2020\n1,2\n", "", "may be a header or a row"},
		{"1,2\n3\n4,5\n", "", "line 2 has 1 cells, but line 1 has 2"},
		{"1,234;5\n", "", "thousands separator"},
		{"1.234;5\n", "", "thousands separator"},
		{"1.23;5,5\n", "", "one decimal mark"},
		{"1,2\n3,\"4\n5,6\n", "", "line 2: its quotes do not match"},
		{"1\n\"" + strings.Repeat("1", textfile.MaxRowSize), "", "on line 2 is longer than 16 MiB"},
		{"a,b\n", "", "no rows"},
		{"", "", "no rows"},
		{"\x1f\x8b\x08\x00", "", "unpack it"},
	} {
		if have := describe(test.file, test.column); !strings.Contains(have, test.want) {
			t.Errorf("%.60q gives %s, want %s", test.file, have, test.want)
		}
	}
}

// TestPlainRowsEqualQuotedOnes compares the fast path with the general one, which takes every row that has a quote.
func TestPlainRowsEqualQuotedOnes(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	odd := []string{"-0", "1.", ".5", "-", "1e5", "1e+22", "1e-23", "2E+100", "1e+0", "1,5", "NA", "", "1.234", "16777217",
		"16777216", "9007199254740993", "0.000000000000001", "0.500000000", "1.5.", "7x"}
	for range 500 {
		separator := []string{",", ";", "\t"}[random.IntN(3)]
		format := []string{"%.0f", "%.3f", "%.5g", "%.9e", "%.14g", "%v"}[random.IntN(6)]
		header, scale := "a"+separator+"b\n", math.Pow10(random.IntN(24)-8)
		plain, quoted := header, header
		for i := range 2 * (1 + random.IntN(12)) {
			cell, end := fmt.Sprintf(format, random.NormFloat64()*scale), []string{separator, "\n"}[i%2]
			if random.IntN(15) == 0 {
				cell = odd[random.IntN(len(odd))]
			}
			quoted += `"` + cell + `"` + end
			if strings.Contains(cell, ",") {
				cell = `"` + cell + `"`
			}
			plain += cell + end
		}
		for _, column := range []string{"", "a", "b"} {
			if have, want := describe(plain, column), describe(quoted, column); have != want {
				t.Fatalf("column %q of %q gives %s, want %s", column, plain, have, want)
			}
		}
	}
}

// FuzzScan checks that the second pass can read whatever the first one accepts.
func FuzzScan(f *testing.F) {
	const mutations, alphabet = 20, "01.,;\t \"\r\n#-ea\xff"
	random := rand.New(rand.NewPCG(1, 2))
	for _, file := range variants() {
		for range mutations {
			mutated := []byte(file)
			mutated[random.IntN(len(file))] = alphabet[random.IntN(len(alphabet))]
			f.Add(string(mutated))
		}
	}
	f.Fuzz(func(t *testing.T, file string) {
		for _, column := range []string{"", "a"} {
			have := describe(file, column)
			if strings.HasPrefix(have, "the file has changed") || strings.HasPrefix(have, "runtime error") {
				t.Errorf("%q gives %s", file, have)
			}
		}
	})
}
