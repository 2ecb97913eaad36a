package array_test

import (
	"io"
	"os"
	"testing"

	"idlemesh/gpu/array"
)

// noticesOf returns what a function writes to standard error in a program that has given no notice yet.
func noticesOf(t testing.TB, do func()) string {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	defer func(original *os.File) { os.Stderr = original }(os.Stderr)
	os.Stderr = writer
	array.ForgetNotices()
	do()
	writer.Close()
	return string(must(io.ReadAll(reader)))
}
