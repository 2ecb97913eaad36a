package client

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// A pattern is an element of Input.Send or Input.Skip, split at its slashes. It has the syntax of .gitignore.
type pattern struct {
	elements  []string
	isLiteral bool
}

type patterns []pattern

func parsePatterns(texts []string) (all patterns, _ error) {
	for _, text := range texts {
		if _, err := path.Match(text, ""); err != nil || path.Clean("/"+text) == "/" {
			return nil, fmt.Errorf("invalid pattern %q: use a name or a path in the directory, such as '*.log'", text)
		}
		elements := strings.Split(path.Clean("/" + text)[1:], "/")
		if !strings.Contains(strings.TrimSuffix(text, "/"), "/") {
			elements = []string{"**", elements[0]}
		}
		all = append(all, pattern{elements, !strings.ContainsAny(text, "*?[")})
	}
	return all, nil
}

// match reports whether a pattern matches a path.
func (all patterns) match(name string) bool {
	return slices.ContainsFunc(all, func(p pattern) bool { return matchElements(p.elements, name) })
}

// name reports whether a pattern without wildcards matches a path.
func (all patterns) name(name string) bool {
	return slices.ContainsFunc(all, func(p pattern) bool { return p.isLiteral && matchElements(p.elements, name) })
}

// nameBelow reports whether a pattern without wildcards is a path in a directory.
func (all patterns) nameBelow(dir string) bool {
	return slices.ContainsFunc(all, func(p pattern) bool {
		return p.isLiteral && strings.HasPrefix(strings.Join(p.elements, "/"), dir+"/")
	})
}

func matchElements(elements []string, name string) bool {
	if len(elements) == 0 || name == "" {
		return len(elements) == 0 && name == ""
	}
	first, rest, _ := strings.Cut(name, "/")
	if elements[0] == "**" {
		return matchElements(elements[1:], name) || matchElements(elements, rest) || len(elements) == 1
	}
	isMatch, _ := path.Match(elements[0], first) // parsePatterns has checked the syntax.
	return isMatch && matchElements(elements[1:], rest)
}
