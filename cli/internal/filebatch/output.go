package filebatch

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"idlemesh/mesh/atomicfile"
)

// A Result is what a model returns for an item. Its JSON field names are also a stored format.
type Result struct {
	Text      *string         `json:"text,omitempty"`
	Reasoning string          `json:"reasoning_content,omitempty"`
	Finish    string          `json:"finish_reason,omitempty"`
	Language  string          `json:"language,omitempty"`
	Duration  float64         `json:"duration,omitempty"`
	Score     json.RawMessage `json:"relevance_score,omitempty"`
	Embedding json.RawMessage `json:"embedding,omitempty"`
	Error     string          `json:"error,omitempty"`
	// Image is the name of a generated file beside the output, and Seed is its seed.
	Image string  `json:"image,omitempty"`
	Seed  *uint64 `json:"seed,omitempty"`
	// Rejected says that a safety checker has flagged the image. Another attempt would cost as much and end alike.
	Rejected bool `json:"rejected,omitempty"`
}

// An outputLine has a key, which is a hash of the model, its settings and the item's content.
type outputLine struct {
	Key string `json:"key"`
	Source
	Result
}

const linePrefix = `{"key":"`

func (l outputLine) encode() []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(l) // Every raw message has been parsed before.
	return b.Bytes()
}

// A journal is an output file to which results are appended as they come. Only their positions stay in memory.
type journal struct {
	*os.File
	size    int64
	results map[string]span // by key
}

type span struct{ start, size int64 }

// load indexes the results of earlier runs, and cuts off a line that a crash has torn. It fails if the file has
// anything that rewrite would lose.
func (j *journal) load(wanted map[string]int) error {
	for in, number := bufio.NewReader(j), 1; ; number++ {
		b, err := in.ReadBytes('\n')
		if err != nil && err != io.EOF {
			return err
		}
		var line outputLine
		start := min(len(b), len(linePrefix))
		isOwn, isWhole := string(b[:start]) == linePrefix[:start], json.Unmarshal(b, &line) == nil
		switch {
		case !isOwn || !isWhole && err == nil:
			return fmt.Errorf("line %d of %s is not a result; choose another output file", number, j.Name())
		case isWhole && line.Error == "" && wanted[line.Key] == 0:
			return fmt.Errorf("line %d of %s is the result of another item, model or setting; "+
				"remove it, or choose another output file", number, j.Name())
		case err == io.EOF:
			return j.Truncate(j.size)
		case line.Error == "" && j.hasImage(line.Result):
			j.results[line.Key] = span{j.size, int64(len(b))}
		}
		j.size += int64(len(b))
	}
}

// hasImage reports false if a result names an image that has been deleted since, so that it is generated again.
func (j *journal) hasImage(r Result) bool {
	if r.Image == "" {
		return true
	}
	_, err := os.Stat(filepath.Join(filepath.Dir(j.Name()), r.Image))
	return err == nil
}

func (j *journal) add(line outputLine) error {
	n, err := j.WriteAt(line.encode(), j.size)
	if err == nil {
		j.results[line.Key], j.size = span{j.size, int64(n)}, j.size+int64(n)
	}
	return err
}

// rewrite replaces the file by one with a line for each item in order, and returns the errors among them.
func (j *journal) rewrite(items []keyedItem) (failures []string, err error) {
	err = atomicfile.Write(j.Name(), func(w io.Writer) error {
		for _, item := range items {
			var result Result
			at := j.results[item.key]
			if item.Err != nil {
				result.Error = item.Err.Error()
			} else if err := json.NewDecoder(io.NewSectionReader(j, at.start, at.size)).Decode(&result); err != nil {
				return err
			}
			if result.Error != "" {
				failures = append(failures, fmt.Sprintf("%v: %s", item.Source, result.Error))
			}
			if _, err := w.Write(outputLine{item.key, item.Source, result}.encode()); err != nil {
				return err
			}
		}
		return j.Close() // Windows cannot replace an open file.
	})
	return failures, err
}
