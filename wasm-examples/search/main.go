// Search prints the passages in a directory of text files that best match a question.
//
// The job input named "corpus" is the directory or a single file, and the command-line arguments form the question.
package main

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"unsafe"

	"idlemesh/gpu/textfile"
	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/search/internal/passage"
)

func main() {
	k := flag.Int("k", 5, "passages to print")
	flag.Usage = func() {
		fmt.Fprintln(flag.CommandLine.Output(), "usage: search [-k 5] QUESTION")
	}
	flag.Parse()
	question := strings.Join(flag.Args(), " ")
	if question == "" || *k <= 0 || *k > 1000 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(question, *k); err != nil {
		fmt.Fprintln(os.Stderr, "search:", err)
		os.Exit(1)
	}
}

func run(question string, k int) error {
	x := passage.NewIndex()
	corpus, top := os.DirFS("/in/corpus"), "."
	if info, err := os.Stat("/in/corpus"); err == nil && !info.IsDir() {
		corpus, top = os.DirFS("/in"), "corpus"
	}
	if err := indexFiles(x, corpus, top); err != nil {
		return err
	}
	hits, err := x.Search(guest.Device{}, question, k, func(done int) {
		guest.Progress(uint64(done), uint64(x.Len()), "comparing passages")
	})
	if err != nil {
		return err
	}
	guest.Metric("passages", float64(x.Len()))
	if len(hits) == 0 {
		fmt.Printf("none of the %d passages contains a word of the question\n", x.Len())
	}
	for _, h := range hits {
		fmt.Printf("%s:%d  %.3f\n", h.File, h.Line, h.Score)
		for line := range strings.Lines(h.Head) {
			fmt.Printf("    %s\n", strings.TrimRight(line, "\r\n"))
		}
		fmt.Println()
	}
	return nil
}

// indexFiles adds every file of the corpus to the index.
func indexFiles(x *passage.Index, corpus fs.FS, top string) error {
	var names []string
	err := fs.WalkDir(corpus, top, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%w: submit it with --input corpus=DIR", err)
	}
	var binary []string
	for i, name := range names {
		if i%50 == 0 || i == len(names)-1 {
			guest.Progress(uint64(i+1), uint64(len(names)), "reading files")
		}
		data, err := fs.ReadFile(corpus, name)
		if err != nil {
			return err
		}
		if textfile.IsBinary(data) {
			binary = append(binary, name)
			continue
		}
		text, err := textfile.Decode(textfile.FillHoles(data), nil)
		if err != nil {
			return fmt.Errorf("%s: %w, or leave it out with --skip", name, err)
		}
		x.Add(name, unsafe.String(unsafe.SliceData(text), len(text))) // Nothing changes the text, so it needs no copy.
	}
	if len(binary) > 0 {
		const maxNamed = 8
		fmt.Fprintf(os.Stderr, "search: %d of %d files are not text, and are left out: %s\n",
			len(binary), len(names), strings.Join(binary[:min(len(binary), maxNamed)], ", "))
	}
	return nil
}
