package client

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// A pattern is an element of Input.Send or Input.Skip, split at its slashes. It has the syntax of .gitignore, without
// negation. It matches a name in any of Unicode's forms, since a keyboard and the disk of a Mac write different ones.
type pattern struct {
	text        string
	elements    []string
	isLiteral   bool // It has neither * nor ?, so it may be a name, even with brackets.
	isDirectory bool // It ends with a slash, so it matches no regular file.
	hasMatched  *atomic.Bool
}

type patterns []pattern

const onePatternEach = "repeat the option for each pattern, or write a list in a job file"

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
		if strings.Contains(text, "\n") {
			return nil, fmt.Errorf("invalid pattern %q: it has a line break; %s", text, onePatternEach)
		}
		elements := strings.Split(path.Clean("/" + text)[1:], "/")
		if !strings.Contains(strings.TrimSuffix(text, "/"), "/") {
			elements = []string{"**", elements[0]}
		}
		all = append(all, pattern{
			text: text, elements: elements, hasMatched: new(atomic.Bool),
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
		return p.isLiteral && strings.HasPrefix(norm.NFC.String(path.Join(p.elements...)), norm.NFC.String(dir)+"/")
	})
}

func (p pattern) matches(m member, match func(element, name string) bool) bool {
	if p.isDirectory && m.isRegular || !matchElements(p.elements, m.name, match) {
		return false
	}
	p.hasMatched.Store(true)
	return true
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
	return match(norm.NFC.String(elements[0]), norm.NFC.String(first)) && matchElements(elements[1:], rest, match)
}

// refuseMissed fails if a pattern of Skip, read as a path that leads through the input's top, names a file that would
// be sent. The user would believe that file to be left out. A shell completes such a path from the working directory.
// One that starts elsewhere, as at a job file or at ~, shows by one of the top's names in a pattern without a match.
func (p pattern) refuseMissed(top fs.FileInfo, topNames []string, files []File) error {
	if p.elements[0] == "**" {
		return nil
	}
	readings := [][]string{pathBelow(top, p.text)}
	for i, element := range p.elements {
		if !p.hasMatched.Load() && slices.Contains(topNames, element) {
			readings = append(readings, p.elements[i+1:])
		}
	}
	for _, elements := range readings {
		if len(elements) == 0 || slices.Equal(elements, p.elements) {
			continue
		}
		if name := firstMatch(elements, files); name != "" {
			return fmt.Errorf("--skip %s would not leave out %s, because a pattern starts at the top of each input; "+
				"write /%s to leave it out, or **/%s to keep it",
				p.text, name, path.Join(elements...), path.Join(p.elements...))
		}
	}
	return nil
}

// refuseList fails if a pattern of Skip has matched nothing, but would leave out files if it were read as a list. Many
// names have spaces, so without a comma each of its words must match.
func (p pattern) refuseList(files []File) error {
	parts, err := parsePatterns(listedIn(p.text))
	if p.hasMatched.Load() || len(parts) == 0 || len(parts) == 1 && parts[0].text == p.text || err != nil {
		return nil
	}
	var missed []string
	for _, part := range parts {
		if name := firstMatch(part.elements, files); name != "" {
			missed = append(missed, name)
		}
	}
	if len(missed) == len(parts) || missed != nil && strings.Contains(p.text, ",") {
		return fmt.Errorf("--skip %q is one pattern, and would not leave out %s; %s", p.text, missed[0], onePatternEach)
	}
	return nil
}

// listedIn returns the words of a text, or the alternatives that a shell would make of its braces.
func listedIn(text string) []string {
	before, rest, _ := strings.Cut(text, "{")
	list, after, hasBraces := strings.Cut(rest, "}")
	if !hasBraces {
		before, list = "", text
	}
	words := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	for i, word := range words {
		words[i] = before + word + after
	}
	return words
}

// firstMatch returns the first of some files, or of the directories above them, that a pattern matches, or "".
func firstMatch(elements []string, files []File) string {
	for _, f := range files {
		for name := f.Path; name != "."; name = path.Dir(name) {
			if matchElements(elements, name, matchGlob) {
				return name
			}
		}
	}
	return ""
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
