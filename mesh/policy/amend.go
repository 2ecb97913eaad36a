package policy

import (
	"bytes"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A Change holds the common policy settings that an owner can edit without touching the YAML. Empty fields are left
// unchanged.
type Change struct {
	Floor string
	Zone  string
	Hours string // "always", or windows such as "mon-fri 18:00-08:00; sat,sun"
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

// parseHours converts text in the format of Change.Hours to a YAML list of windows. It does not validate the days and
// times, because Parse does that later.
func parseHours(hours string) (*yaml.Node, error) {
	all := &yaml.Node{Kind: yaml.SequenceNode}
	if hours = strings.ToLower(hours); hours == "always" {
		return all, nil
	}
	for window := range strings.SplitSeq(hours, ";") {
		words := strings.Fields(strings.ReplaceAll(window, ",", " "))
		from, until, ok := "00:00", "24:00", len(words) > 0
		if last := len(words) - 1; ok && strings.ContainsAny(words[last], "0123456789") {
			from, until, ok = strings.Cut(words[last], "-")
			words = words[:last]
		}
		if !ok {
			return nil, fmt.Errorf("invalid hours %q: want always, or windows such as mon-fri 18:00-08:00; sat,sun",
				hours)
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

// fullTime expands times such as 8 or 8:00 to the HH:MM form that the file requires.
func fullTime(s string) string {
	if !strings.Contains(s, ":") {
		s += ":00"
	}
	if len(s) == len("8:00") {
		s = "0" + s
	}
	return s
}
