// Package filebatch runs a model over the items of a file or a folder, and writes a line of JSON for each.
//
// A bad item gets a line with an error, and does not stop the others. The output is also the journal from which an
// interrupted run resumes. Only one run at a time may use an output file.
package filebatch

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/encoding"

	"idlemesh/gpu/model/lines"
	"idlemesh/gpu/textfile"
)

// A Source says where an item comes from.
type Source struct {
	Line  int    `json:"line,omitempty"`
	File  string `json:"file,omitempty"`  // relative to the folder
	Input any    `json:"input,omitempty"` // the whole row or line
}

func (s Source) String() string {
	if s.File != "" {
		return s.File
	}
	return fmt.Sprint("line ", s.Line)
}

// An Item is a text or the path of a file, unless it has an error.
type Item struct {
	Source
	Text, Path string
	Err        error
	// Repetition tells equal items apart, which are otherwise computed once.
	Repetition int
}

// CountRepetitions sets the Repetition of each item to the number of earlier ones with the same text.
func CountRepetitions(items []Item) {
	seen := map[string]int{}
	for i, item := range items {
		items[i].Repetition = seen[item.Text]
		seen[item.Text]++
	}
}

// IsTextFile reports whether a path has an extension that ReadTexts knows.
func IsTextFile(path string) bool {
	return slices.Contains([]string{".csv", ".tsv", ".jsonl", ".ndjson", ".txt"}, strings.ToLower(filepath.Ext(path)))
}

// A Notice tells the user of something in a file that was left out. The label is one word.
type Notice func(label, text string)

// unusedKeys names the fields that are not sent to the model.
func (n Notice) unusedKeys(keys *lines.UnusedKeys) {
	if list := keys.String(); list != "" {
		n("unused", "copied to the output, but not sent to the model: "+list)
	}
}

// ReadTexts returns the items of a CSV, TSV, JSONL or text file. The column names the field with the text, and may be
// empty if that has a usual name. The encoding may be nil.
func ReadTexts(path, column string, e encoding.Encoding, notice Notice) ([]Item, error) {
	ext := strings.ToLower(filepath.Ext(path))
	if !IsTextFile(path) {
		return nil, errors.New("this model reads texts; pass a .csv, .tsv, .jsonl or .txt file")
	}
	text, err := readText(path, e)
	switch {
	case err != nil:
		return nil, err
	case ext == ".csv" || ext == ".tsv":
		return tableItems(text, column, ext == ".tsv", notice)
	case ext == ".txt" && column != "":
		return nil, errors.New("a text file has no columns; remove --column, or name the file .csv")
	}
	var items []Item
	var unused lines.UnusedKeys
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimPrefix(line, "\uFEFF")
		if strings.TrimSpace(line) == "" {
			continue
		}
		item := Item{Line: i + 1, Input: line, Text: line}
		if ext != ".txt" {
			line = strings.TrimSpace(line)
			if item.Text, item.Err = jsonText(line, column, &unused); item.Err == nil {
				item.Input = json.RawMessage(line)
			}
		}
		items = append(items, item.checked())
	}
	notice.unusedKeys(&unused)
	return items, nil
}

func readText(path string, e encoding.Encoding) (string, error) {
	b, err := os.ReadFile(path)
	if err == nil {
		b, err = textfile.Decode(b, e)
	}
	return string(b), err
}

// checked sets the error of an item without a text.
func (it Item) checked() Item {
	if it.Err == nil && strings.TrimSpace(it.Text) == "" {
		it.Err = errors.New("the text is empty")
	}
	return it
}

// jsonText returns the text in a line of JSON, which is a string or an object with the text in the given column. It
// adds the object's other keys to unused, unless their values are null.
func jsonText(line, column string, unused *lines.UnusedKeys) (string, error) {
	if strings.HasPrefix(line, "[") {
		return "", errors.New("it starts a JSON array; write one value on each line, as jq -c '.[]' does")
	}
	var value any
	// Version 1 would drop a repeated key, and replace half of a surrogate pair.
	if err := jsonv2.Unmarshal([]byte(line), &value); err != nil {
		return "", fmt.Errorf("it is not one JSON value: %w", err)
	}
	var others []string
	if fields, ok := value.(map[string]any); ok {
		names := slices.Sorted(maps.Keys(fields))
		i, err := findColumn(names, column)
		if err != nil {
			return "", err
		}
		value = fields[names[i]]
		others = slices.DeleteFunc(slices.Delete(names, i, i+1), func(name string) bool { return fields[name] == nil })
	}
	unused.Add(others...)
	text, ok := value.(string)
	if !ok {
		return "", errors.New("the text is not a string")
	}
	return text, nil
}

var errNoColumn = errors.New("no column")

// findColumn returns the index of the one name that matches, in any case.
func findColumn(names []string, column string) (int, error) {
	wanted, found := []string{strings.ToLower(column)}, -1
	if column == "" {
		wanted = []string{"text", "prompt", "sentence", "input"}
	}
	for i, name := range names {
		if !slices.Contains(wanted, strings.ToLower(name)) {
			continue
		} else if found >= 0 {
			return 0, fmt.Errorf("both %q and %q could hold the text; use --column, or rename one", names[found], name)
		}
		found = i
	}
	if found < 0 {
		return 0, fmt.Errorf("%w is named %s; choose one of %.40q with --column",
			errNoColumn, strings.Join(wanted, " or "), names[:min(len(names), 20)])
	}
	return found, nil
}

// ListFiles returns a single file, or the files in a folder and below it. It leaves out hidden files and the output.
func ListFiles(root, output string) (items []Item, err error) {
	if info, err := os.Stat(root); err != nil {
		return nil, err
	} else if info.Mode().IsRegular() {
		return []Item{{File: filepath.Base(root), Path: root}}, nil
	}
	own, _ := os.Stat(output) // The output need not exist yet.
	err = fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if name == "." {
			return err
		}
		if hidden := strings.HasPrefix(d.Name(), "."); hidden && d.IsDir() {
			return fs.SkipDir
		} else if hidden || d.IsDir() && err == nil {
			return nil
		}
		item := Item{File: name, Path: filepath.Join(root, name)}
		info, errStat := os.Stat(item.Path)
		if item.Err = errors.Join(err, errStat); item.Err == nil && !info.Mode().IsRegular() {
			item.Err = errors.New("it is not a regular file")
		}
		if !os.SameFile(info, own) {
			items = append(items, item)
		}
		return nil
	})
	return items, err
}
