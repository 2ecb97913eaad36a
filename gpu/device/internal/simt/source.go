package simt

import (
	"embed"
	"regexp"
)

//go:embed kernels/*.cl
var files embed.FS

var include = regexp.MustCompile(`(?m)^#include "(.+)"$`)

// Source returns the OpenCL C source of the plain kernels as one text.
func Source() string { return expand("all.cl") }

// FastSource is like Source, but includes the fast kernels.
func FastSource() string { return expand("fast.cl") }

// ArraySource returns the source of the array kernels. It must follow one of the others.
func ArraySource() string { return expand("arrays.cl") }

var definition = regexp.MustCompile(`(?m)^(?:KERNEL|BATCH_KERNEL|EACH_FORMAT)\((\w+)\)|\bANY_VARIANT\((\w+), x\.\w\)`)

// KernelNames lists the kernels that a source defines outside PTX.
func KernelNames(source string) (names []string) {
	for _, match := range definition.FindAllStringSubmatch(source, -1) {
		names = append(names, match[1]+match[2])
	}
	return names
}

func expand(name string) string {
	return `#line 1 "` + name + "\"\n" + include.ReplaceAllStringFunc(readFile(name), func(line string) string {
		return expand(include.FindStringSubmatch(line)[1])
	})
}

func readFile(name string) string {
	text, err := files.ReadFile("kernels/" + name)
	if err != nil {
		panic(err) // The files are embedded, so an #include names one that does not exist.
	}
	return string(text)
}
