package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/fetch"
	"idlemesh/mesh/humanize"
)

// maxJobFile is the maximum size of job.yaml in bytes.
const maxJobFile = 1 << 20

// ReadJobFile reads settings from the job file at path, or from the given reader if path is "-". The keys are the
// options of `meshctl submit`, plus `module`. Relative paths are resolved against the file's directory.
func ReadJobFile(path string, in io.Reader) ([]Setting, error) {
	dir := "."
	if path == term.StdinName {
		path = "stdin"
	} else {
		f, err := os.Open(path)
		if err != nil {
			return nil, term.Usage("", "submit: --job: %v", term.PlainError(err))
		}
		defer f.Close()
		in, dir = f, filepath.Dir(path)
	}
	b, err := term.ReadAll(in, maxJobFile)
	if err != nil {
		return nil, term.Usage("", "submit: --job: %s: %v", path, term.PlainError(err))
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	return parseJobFile(path, dir, b)
}

func parseJobFile(path, dir string, b []byte) ([]Setting, error) {
	var doc, more yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(b))
	err := dec.Decode(&doc)
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	if err != nil {
		return nil, term.Usage("", "submit: %s: %s%s", path, strings.TrimPrefix(err.Error(), "yaml: "),
			humanize.YAMLHint(b))
	}
	if err := dec.Decode(&more); !errors.Is(err, io.EOF) {
		return nil, term.Usage("", "submit: %s: expected a single YAML document", path)
	}
	f := jobFile{path: path, dir: dir, seen: map[string]bool{}}
	resolveAliases(&doc)
	root := doc.Content[0]
	if root.Kind != yaml.MappingNode {
		return nil, f.errorAt(root, "expected keys and values, such as shards: 4%s", humanize.YAMLHint(b))
	}
	for i := 0; i < len(root.Content); i += 2 {
		if err := f.entry(root.Content[i], root.Content[i+1]); err != nil {
			return nil, err
		}
	}
	return f.settings, nil
}

// resolveAliases replaces each alias below a node by what it stands for. That may make a cycle, which is harmless
// because a job file is read only to a fixed depth.
func resolveAliases(n *yaml.Node) {
	for i, child := range n.Content {
		if child.Alias != nil {
			n.Content[i] = child.Alias
		} else {
			resolveAliases(child)
		}
	}
}

type jobFile struct {
	path, dir string
	seen      map[string]bool
	settings  []Setting
}

func (f *jobFile) errorAt(n *yaml.Node, format string, a ...any) error {
	return term.Usage("meshctl submit --help", "submit: %s:%d: %s", f.path, n.Line, fmt.Sprintf(format, a...))
}

func (f *jobFile) entry(key, value *yaml.Node) error {
	o, ok := optionNamed(key.Value)
	if key.Value == "module" {
		o, ok = option{Name: "module"}, true
	}
	switch {
	case key.Kind != yaml.ScalarNode || !ok:
		names := []string{"module"}
		for _, o := range Known {
			names = append(names, o.Name)
		}
		if s := term.Nearest(key.Value, names); s != "" {
			return f.errorAt(key, "unknown key %q: did you mean %s?", key.Value, s)
		}
		return f.errorAt(key, "unknown key %q", key.Value)
	case f.seen[o.Name]:
		return f.errorAt(key, "%s is given twice", o.Name)
	}
	f.seen[o.Name] = true
	switch {
	case value.Kind == yaml.MappingNode && o.keyed:
		for i := 0; i < len(value.Content); i += 2 {
			k, v := value.Content[i], value.Content[i+1]
			if strings.Contains(k.Value, "=") {
				return f.errorAt(k, "%s: %q: a name must not contain =", o.Name, k.Value)
			}
			if err := f.add(o, v, k.Value+"="); err != nil {
				return err
			}
		}
		return nil
	case value.Kind == yaml.SequenceNode && o.Name == "audit":
		return f.add(o, commaSeparated(value), "")
	case value.Kind == yaml.SequenceNode && o.Many:
		for _, v := range value.Content {
			if err := f.add(o, v, ""); err != nil {
				return err
			}
		}
		return nil
	}
	return f.add(o, value, "")
}

// commaSeparated turns a list into the scalar that the flag takes. It returns the first item that is no scalar, if any.
func commaSeparated(list *yaml.Node) *yaml.Node {
	var items []string
	for _, v := range list.Content {
		if v.Kind != yaml.ScalarNode || v.Tag == "!!null" {
			return v
		}
		items = append(items, v.Value)
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: strings.Join(items, ","), Line: list.Line}
}

func (f *jobFile) add(o option, v *yaml.Node, before string) error {
	if v.Kind != yaml.ScalarNode || v.Tag == "!!null" {
		return f.errorAt(v, "%s: expected a scalar value", o.Name)
	}
	text := before + v.Value
	var isOn bool
	if o.Alone && v.Decode(&isOn) == nil { // YAML has more words for a boolean than a flag does.
		text = strconv.FormatBool(isOn)
	}
	if o.keyed && !strings.Contains(text, "=") {
		return f.errorAt(v, "%s: %q: expected NAME=VALUE or a mapping", o.Name, text)
	}
	f.settings = append(f.settings, Setting{Option: o.Name, Text: text, dir: f.dir,
		Where: fmt.Sprintf("submit: %s:%d: %s", f.path, v.Line, o.Name)})
	return nil
}

// WriteJobFile writes settings as a job file. Paths are absolute, so the file can be moved.
func WriteJobFile(w io.Writer, settings []Setting) error {
	root := &yaml.Node{Kind: yaml.MappingNode}
	at := map[string]*yaml.Node{}
	for _, s := range settings {
		o, _ := optionNamed(s.Option)
		text, value := s.absolute(), at[o.Name]
		switch {
		case !o.Many:
			root.Content = append(root.Content, scalar(s.Option), scalar(text))
			continue
		case value == nil:
			value = &yaml.Node{Kind: yaml.SequenceNode}
			if o.keyed {
				value.Kind = yaml.MappingNode
			}
			at[o.Name] = value
			root.Content = append(root.Content, scalar(s.Option), value)
		}
		if k, v, ok := strings.Cut(text, "="); ok && o.keyed {
			value.Content = append(value.Content, scalar(k), scalar(v))
		} else {
			value.Content = append(value.Content, scalar(text))
		}
	}
	e := yaml.NewEncoder(w)
	e.SetIndent(2)
	if err := e.Encode(root); err != nil {
		return err
	}
	return e.Close()
}

// absolute returns the setting's text with any path made absolute.
func (s Setting) absolute() string {
	switch {
	case s.Option == "module" && s.Text != term.StdinName && !fetch.IsURL(s.Text) && !s.isBundled():
		return fitting.ResolvePath(s.dir, s.Text)
	case s.Option == "input" || s.Option == "secret":
		k, path, _ := strings.Cut(s.Text, "=")
		if path != term.StdinName && !(s.Option == "input" && fitting.NamesOutput(s.dir, path)) {
			path = fitting.ResolvePath(s.dir, path)
		}
		return k + "=" + path
	}
	return s.Text
}

func scalar(s string) *yaml.Node {
	n := &yaml.Node{}
	n.SetString(s)
	return n
}
