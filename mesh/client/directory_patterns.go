package client

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A pattern is an element of Input.Send or Input.Skip, split at its slashes. It has the syntax of .gitignore, without
// negation.
type pattern struct {
	text        string
	elements    []string
	isLiteral   bool // It has neither * nor ?, so it may be a name, even with brackets.
	isDirectory bool // It ends with a slash, so it matches no regular file.
}

type patterns []pattern

func parsePatterns(texts []string) (all patterns, _ error) {
	for _, text := range texts {
		text = filepath.ToSlash(text)
		if _, err := path.Match(text, ""); err != nil || path.Clean("/"+text) == "/" {
			return nil, fmt.Errorf("invalid pattern %q: use a name or a path in the directory, such as '*.log'", text)
		}
		if text[0] == '!' {
			return nil, fmt.Errorf("invalid pattern %q: make an exception to --skip with --send and a name, "+
				"or start with ./ if the ! is part of a name", text)
		}
		elements := strings.Split(path.Clean("/" + text)[1:], "/")
		if !strings.Contains(strings.TrimSuffix(text, "/"), "/") {
			elements = []string{"**", elements[0]}
		}
		all = append(all, pattern{
			text: text, elements: elements,
			isLiteral: !strings.ContainsAny(text, "*?"), isDirectory: strings.HasSuffix(text, "/"),
		})
	}
	return all, nil
}

// match reports whether a pattern matches a member.
func (all patterns) match(m member) bool {
	return slices.ContainsFunc(all, func(p pattern) bool { return p.matches(m, matchGlob) })
}

// name reports whether a pattern spells out a member's name or path.
func (all patterns) name(m member) bool {
	isEqual := func(element, name string) bool { return element == name }
	return slices.ContainsFunc(all, func(p pattern) bool { return p.isLiteral && p.matches(m, isEqual) })
}

// nameBelow reports whether a pattern without wildcards is a path in a directory.
func (all patterns) nameBelow(dir string) bool {
	return slices.ContainsFunc(all, func(p pattern) bool {
		return p.isLiteral && strings.HasPrefix(strings.Join(p.elements, "/"), dir+"/")
	})
}

func (p pattern) matches(m member, match func(element, name string) bool) bool {
	return !(p.isDirectory && m.isRegular) && matchElements(p.elements, m.name, match)
}

// matchGlob reports whether a name equals an element of a pattern, as a[1].csv may, or matches it.
func matchGlob(element, name string) bool {
	isMatch, _ := path.Match(strings.ReplaceAll(element, "[!", "[^"), name) // parsePatterns has checked the syntax.
	return isMatch || element == name
}

func matchElements(elements []string, name string, match func(element, name string) bool) bool {
	if len(elements) == 0 || name == "" {
		return len(elements) == 0 && name == ""
	}
	first, rest, _ := strings.Cut(name, "/")
	if elements[0] == "**" {
		return matchElements(elements[1:], name, match) || matchElements(elements, rest, match) || len(elements) == 1
	}
	return match(elements[0], first) && matchElements(elements[1:], rest, match)
}

// refuseMissed fails if a pattern of Skip, read as a path from the working directory, names a file that would be sent.
// That is how a shell completes it, and the user would believe the file to be left out.
func (p pattern) refuseMissed(top fs.FileInfo, files []File) error {
	if p.elements[0] == "**" {
		return nil
	}
	elements := pathBelow(top, p.text)
	if elements == nil || slices.Equal(elements, p.elements) {
		return nil
	}
	for _, f := range files {
		for name := f.Path; name != "."; name = path.Dir(name) {
			if matchElements(elements, name, matchGlob) {
				return fmt.Errorf("--skip %s would not leave out %s, because a pattern starts at the top of each input; "+
					"write /%s to leave it out, or **/%s to keep it",
					p.text, name, path.Join(elements...), path.Join(p.elements...))
			}
		}
	}
	return nil
}

// pathBelow returns the elements of a path on disk that follow a directory, or nil if it does not lead through that.
func pathBelow(dir fs.FileInfo, name string) (elements []string) {
	name, err := filepath.Abs(name)
	for ; err == nil && name != filepath.Dir(name); name = filepath.Dir(name) {
		if info, err := os.Stat(name); err == nil && os.SameFile(info, dir) {
			return elements
		}
		elements = slices.Insert(elements, 0, filepath.Base(name))
	}
	return nil
}
