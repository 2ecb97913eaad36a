package simt

import (
	"embed"
	"regexp"
)

//go:embed kernels/*.cl
var files embed.FS

var include = regexp.MustCompile(`(?m)^#include "(.+)"$`)

// Source returns the OpenCL C source of all kernels as one text.
func Source() string {
	return include.ReplaceAllStringFunc(readFile("all.cl"), func(line string) string {
		name := include.FindStringSubmatch(line)[1]
		return `#line 1 "` + name + "\"\n" + readFile(name)
	})
}

func readFile(name string) string {
	text, err := files.ReadFile("kernels/" + name)
	if err != nil {
		panic(err) // The files are embedded, so all.cl names one that does not exist.
	}
	return string(text)
}
