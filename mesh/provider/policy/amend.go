package policy

import (
	"bytes"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"idlemesh/mesh/humanize"
)

// A Change holds the common policy settings that an owner can edit without touching the YAML. Empty fields are left
// unchanged.
type Change struct {
	Floor string
	Zone  string
	Hours string // "always", or windows such as "mon-fri 18:00-08:00; sat,sun"
	// Memory is the value of limits.memory.
	Memory string
	// ReclaimOn is "none", or signals such as "input,battery".
	ReclaimOn string
	// OwnKernels is "true" or "false".
	OwnKernels string
}

// Amend applies c to the contents of a policy.yaml, preserving its other keys and comments.
func Amend(file []byte, c Change) ([]byte, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal(file, &doc); err != nil {
		return nil, oneLine(err)
	}
	if len(doc.Content) == 0 || doc.Content[0].Kind != yaml.MappingNode {
		if _, err := Parse(file); err != nil {
			return nil, err
		}
		return Amend([]byte(Template), c) // start from Template, which has the same effect as an empty file
	}
	if c.Floor != "" {
		put(doc.Content[0], "floor", scalar(c.Floor))
	}
	if c.Zone != "" {
		put(doc.Content[0], "zone", scalar(c.Zone))
	}
	if c.Hours != "" {
		windows, err := parseHours(c.Hours)
		if err != nil {
			return nil, err
		}
		put(doc.Content[0], "windows", windows)
	}
	if c.Memory != "" {
		put(submapping(doc.Content[0], "limits"), "memory", scalar(c.Memory))
	}
	if c.ReclaimOn != "" {
		put(doc.Content[0], "reclaim-on", signalList(c.ReclaimOn))
	}
	if c.OwnKernels != "" {
		put(doc.Content[0], "own-kernels", &yaml.Node{Kind: yaml.ScalarNode, Value: c.OwnKernels})
	}
	var b bytes.Buffer
	e := yaml.NewEncoder(&b)
	e.SetIndent(2)
	if err := e.Encode(&doc); err != nil {
		return nil, err
	}
	_, err := Parse(b.Bytes())
	return b.Bytes(), err
}

func scalar(s string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Value: s, Style: yaml.DoubleQuotedStyle}
}

func put(mapping *yaml.Node, key string, value *yaml.Node) {
	for i := 0; i < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			value.LineComment = mapping.Content[i+1].LineComment
			mapping.Content[i+1] = value
			return
		}
	}
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, value)
}

// submapping returns the mapping under a key, and creates it if the key has none.
func submapping(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; i < len(mapping.Content); i += 2 {
		if value := mapping.Content[i+1]; mapping.Content[i].Value == key && value.Kind == yaml.MappingNode {
			return value
		}
	}
	value := &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle}
	put(mapping, key, value)
	return value
}

// signalList converts text in the format of Change.ReclaimOn to a YAML list. Parse validates the names later.
func signalList(names string) *yaml.Node {
	list := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	if names == "none" {
		return list
	}
	for name := range strings.SplitSeq(names, ",") {
		list.Content = append(list.Content, scalar(strings.TrimSpace(name)))
	}
	return list
}

// parseHours converts text in the format of Change.Hours to a YAML list of windows. It does not validate the days and
// times, because Parse does that later.
func parseHours(hours string) (*yaml.Node, error) {
	all := &yaml.Node{Kind: yaml.SequenceNode}
	if hours = strings.ToLower(hours); hours == "always" {
		return all, nil
	}
	hours = strings.NewReplacer(" – ", "-", "–", "-", " - ", "-", " to ", "-").Replace(hours)
	for window := range strings.SplitSeq(hours, ";") {
		from, until, ok := "00:00", "24:00", strings.Trim(window, ", \t") != ""
		if i := strings.IndexAny(window, "0123456789"); i >= 0 {
			from, until, ok = strings.Cut(window[i:], "-")
			window = window[:i]
		}
		words := strings.Fields(strings.ReplaceAll(window, ",", " "))
		if !ok {
			return nil, fmt.Errorf("invalid hours %q: want always, or windows such as mon-fri 18:00-08:00; sat,sun",
				hours)
		}
		if s := ambiguousEnd(strings.Trim(from, ", "), strings.Trim(until, ", ")); s != "" {
			return nil, fmt.Errorf("invalid hours %q: %s could mean %[2]sam or %[2]spm; write one of these", hours, s)
		}
		w, days := &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle}, &yaml.Node{Kind: yaml.SequenceNode}
		for _, d := range words {
			days.Content = append(days.Content, scalar(d))
		}
		if len(words) > 0 {
			put(w, "days", days)
		}
		put(w, "from", scalar(fullTime(from)))
		put(w, "until", scalar(fullTime(until)))
		all.Content = append(all.Content, w)
	}
	return all, nil
}

// ambiguousEnd examines a range of hours such as 9am-5, in which only one end has am or pm. It returns the other end if
// that could be either. A leading zero marks the 24-hour clock, and so is not ambiguous.
func ambiguousEnd(from, until string) string {
	if !strings.HasSuffix(from, "m") && !strings.HasSuffix(until, "m") {
		return ""
	}
	for _, s := range []string{from, until} {
		if _, err := humanize.ParseTimeOfDay(s + "pm"); err == nil && !strings.HasPrefix(s, "0") {
			return s
		}
	}
	return ""
}

// fullTime writes times such as 8, 8:00 or 8am as HH:MM. In a range such as 18-8, a number is on the 24-hour clock.
func fullTime(s string) string {
	s = strings.Trim(s, ", ")
	for _, text := range []string{s, s + ":00"} {
		if minute, err := humanize.ParseTimeOfDay(text); err == nil {
			return fmt.Sprintf("%02d:%02d", minute/60, minute%60)
		}
	}
	return s
}
