package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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
	root, err := onlyDocument(b)
	if err != nil {
		return nil, term.Usage("", "submit: %s: %s%s", path, strings.TrimPrefix(err.Error(), "yaml: "),
			humanize.YAMLHint(b))
	}
	if root == nil {
		return nil, nil
	}
	f := jobFile{path: path, dir: dir, seen: map[string]bool{}, aliased: map[*yaml.Node]bool{}}
	f.resolveAliases(root)
	if root.Kind != yaml.MappingNode {
		return nil, f.errorAt(root, "expected keys and values, such as shards: 4%s", humanize.YAMLHint(b))
	}
	if err := f.eachMember(root, f.entry); err != nil {
		return nil, err
	}
	return f.settings, nil
}

// onlyDocument returns the root of the one YAML document that is not empty, or nil if there is none.
func onlyDocument(b []byte) (root *yaml.Node, _ error) {
	for dec := yaml.NewDecoder(bytes.NewReader(b)); ; {
		var doc yaml.Node
		switch err := dec.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, err
		case isNull(doc.Content[0]):
		case root != nil:
			return nil, errors.New("expected a single YAML document")
		default:
			root = doc.Content[0]
		}
	}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// resolveAliases replaces each alias below a node by what it stands for. That may make a cycle, which is harmless
// because a job file is read only to a fixed depth.
func (f *jobFile) resolveAliases(n *yaml.Node) {
	for i, child := range n.Content {
		if child.Alias != nil {
			n.Content[i] = child.Alias
			f.aliased[child.Alias] = true
		} else {
			f.resolveAliases(child)
		}
	}
}

// eachMember visits the keys and values of a mapping, and then those that its merge keys (<<) add. As YAML specifies,
// a mapping's own key overrides a merged one, and an earlier mapping overrides a later one.
func (f *jobFile) eachMember(mapping *yaml.Node, visit func(key, value *yaml.Node) error) error {
	owners, isRead := map[string]*yaml.Node{}, map[*yaml.Node]bool{}
	for stack := []*yaml.Node{mapping}; len(stack) > 0; {
		m := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if m.Kind != yaml.MappingNode {
			return f.errorAt(m, "<<: expected a mapping, or a list of mappings")
		}
		if isRead[m] {
			continue
		}
		isRead[m] = true
		var merged []*yaml.Node
		for pair := range slices.Chunk(m.Content, 2) {
			key, value := pair[0], pair[1]
			switch owner := owners[key.Value]; {
			case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
				merged = append(merged, value.Content...)
			case key.Tag == "!!merge":
				merged = append(merged, value)
			case owner == nil || owner == m:
				owners[key.Value] = m
				if err := visit(key, value); err != nil {
					return err
				}
			}
		}
		slices.Reverse(merged)
		stack = append(stack, merged...)
	}
	return nil
}

type jobFile struct {
	path, dir string
	seen      map[string]bool
	aliased   map[*yaml.Node]bool // the values that an alias stands for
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
		nearest := term.Nearest(key.Value, names)
		meant, _ := optionNamed(nearest)
		mayBeTypo := nearest != "" && (value.Kind != yaml.MappingNode || meant.keyed)
		if f.aliased[value] && !mayBeTypo { // The key only holds an anchor, whose value is read where it is used.
			return nil
		}
		if nearest != "" {
			return f.errorAt(key, "unknown key %q: did you mean %s?", key.Value, nearest)
		}
		return f.errorAt(key, "unknown key %q", key.Value)
	case f.seen[o.Name]:
		return f.errorAt(key, "%s is given twice", o.Name)
	}
	f.seen[o.Name] = true
	switch {
	case isNull(value):
		return nil
	case value.Kind == yaml.MappingNode && o.keyed:
		return f.eachMember(value, func(k, v *yaml.Node) error { return f.addNamed(o, k, v) })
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

// addNamed adds one name of an option such as env, unless its value is null. The other spellings of null have a second
// reading here, as an empty text and as the home directory.
func (f *jobFile) addNamed(o option, name, v *yaml.Node) error {
	switch {
	case strings.Contains(name.Value, "="):
		return f.errorAt(name, "%s: %q: a name must not contain =", o.Name, name.Value)
	case !isNull(v):
		return f.add(o, v, name.Value+"=")
	case !strings.EqualFold(v.Value, "null"):
		return f.errorAt(v, "%s: %s: write null to leave it out, or %q for that text", o.Name, name.Value, v.Value)
	}
	return nil
}

// commaSeparated turns a list into the scalar that the flag takes. It returns the first item that is no scalar, if any.
func commaSeparated(list *yaml.Node) *yaml.Node {
	var items []string
	for _, v := range list.Content {
		if v.Kind != yaml.ScalarNode || isNull(v) {
			return v
		}
		items = append(items, v.Value)
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: strings.Join(items, ","), Line: list.Line}
}

func (f *jobFile) add(o option, v *yaml.Node, before string) error {
	if v.Kind != yaml.ScalarNode || isNull(v) {
		return f.errorAt(v, "%s: expected a scalar value", o.Name)
	}
	text := before + v.Value
	var isOn bool
	if o.Alone && v.Decode(&isOn) == nil { // YAML has more words for a boolean than a flag does.
		text = strconv.FormatBool(isOn)
	}
	if digits := plainDigits(text); digits != "" && !o.Many && o.refuses(text) && !o.refuses(digits) {
		text = digits // An ID such as 12e3 keeps its spelling, because its option takes that.
	}
	if o.keyed && !strings.Contains(text, "=") {
		return f.errorAt(v, "%s: %q: expected NAME=VALUE or a mapping", o.Name, text)
	}
	f.settings = append(f.settings, Setting{Option: o.Name, Text: text, dir: f.dir,
		Where: fmt.Sprintf("submit: %s:%d: %s", f.path, v.Line, o.Name)})
	return nil
}

var yamlNumber = regexp.MustCompile(`^\+?[0-9_.]{1,40}([eE][-+]?[0-9]{1,2})?$`)

// plainDigits returns a number such as 1.0e-05, 4.0 or 1_000 exactly, in the form that flags take. It returns "" for
// any other text.
func plainDigits(text string) string {
	if !yamlNumber.MatchString(text) {
		return ""
	}
	number, ok := new(big.Rat).SetString(strings.ReplaceAll(text, "_", ""))
	if !ok {
		return ""
	}
	decimals, _ := number.FloatPrec()
	return number.FloatString(decimals)
}

// refuses reports whether a value is invalid for an option that cannot be repeated. Such an option reads no file.
func (o option) refuses(text string) bool {
	return o.set != nil && o.set(new(Options), Setting{Text: text}) != nil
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
