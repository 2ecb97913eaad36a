// Bindgen generates the kernels' typed builders for Go, C and Rust.
//
// The file signatures.go names the fields of each row of kernel.Specs. It is apart from that table so that modules do
// not link it. The only argument is the root of the repository.
package main

import (
	"fmt"
	"go/format"
	"log"
	"os"
	"path/filepath"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: bindgen REPOSITORY")
	}
	files, err := generate()
	if err != nil {
		log.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(os.Args[1], name), text, 0o644); err != nil {
			log.Fatal(err)
		}
	}
}

// generate returns the generated files by their paths in the repository.
func generate() (files map[string][]byte, err error) {
	files = map[string][]byte{}
	for name, f := range map[string]*file{
		"gpu/kernel/op/builders.go":                       goBuilders(),
		"gpu/kernel/op/tables.go":                         goTables(),
		"gpu/kernel/op/samples_test.go":                   goSamples("op_test"),
		"sandbox/guest/c/idlemesh_builders.h":             cBuilders(),
		"sandbox/guest/c/idlemesh_tables.h":               cTables(),
		"sandbox/guest/rust/src/op.rs":                    rustBuilders(),
		"sandbox/guest/rust/src/notes.rs":                 rustNotes(),
		"sandbox/guest/testdata/builders/go/samples.go":   goSamples("main"),
		"sandbox/guest/testdata/builders/c/samples.h":     cSamples(),
		"sandbox/guest/testdata/builders/rust/samples.rs": rustSamples(),
	} {
		files[name] = f.Bytes()
		if filepath.Ext(name) == ".go" {
			if files[name], err = format.Source(f.Bytes()); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return files, nil
}
