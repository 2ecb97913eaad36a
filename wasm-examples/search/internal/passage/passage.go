// Package passage ranks passages of text by their similarity to a question.
//
// Passages are bags of words with BM25-style weights. A device scores those that have a word of the question, and picks
// the best. An Index is not safe for concurrent use.
package passage

import (
	"strings"
)

// A Passage is a few consecutive lines of a file.
type Passage struct {
	File string
	Line int    // first line, counted from 1
	Head string // text of the first lines
}

const (
	minLines  = 6  // a passage continues past blank lines until it has this many lines
	maxLines  = 40 // maximum number of lines in a passage
	headLines = 6  // number of lines in Head
)

// An Index holds the passages of the added files.
type Index struct {
	passages []Passage
	terms    []term // terms of all passages, concatenated
	ends     []int  // end of each passage's terms
	scales   []float32

	ids        map[feature]wordID
	vocabulary []wordStats // by ID
	present    []wordID    // the words of the passage being added
}

type wordID int32

type wordStats struct {
	docFreq int32
	count   int32   // in the passage being added
	idf     float64 // as of the latest search
}

// A term is a word and its frequency in one passage.
type term struct {
	word wordID
	n    int32
}

// NewIndex returns an empty index.
func NewIndex() *Index { return &Index{ids: map[feature]wordID{}} }

// Len returns the number of passages.
func (x *Index) Len() int { return len(x.passages) }

// Add splits a text into passages and indexes them. The text is UTF-8, and its lines end with line feeds.
func (x *Index) Add(name, text string) {
	line := 1
	for len(text) > 0 {
		n, count := firstPassage(text)
		x.add(name, line, text[:n])
		text, line = text[n:], line+count
	}
}

// firstPassage returns the length of the first passage in bytes and lines. A passage ends before an unindented line
// that follows a blank line.
func firstPassage(text string) (n, lines int) {
	blank := false
	for n < len(text) && lines < maxLines {
		end := strings.IndexByte(text[n:], '\n') + 1
		if end == 0 {
			end = len(text) - n
		}
		row := strings.TrimSpace(text[n : n+end])
		if blank && lines >= minLines && len(row) > 0 && text[n] == row[0] {
			return n, lines
		}
		blank = len(row) == 0
		n, lines = n+end, lines+1
	}
	return n, lines
}

func (x *Index) add(name string, line int, text string) {
	start := len(text) - len(strings.TrimLeft(text, " \t\r\n"))
	line += strings.Count(text[:start], "\n")
	start = strings.LastIndexByte(text[:start], '\n') + 1
	top := head(text[start:])
	once := func(f feature) { x.count(f, 1) }
	words(top, func(f feature) { x.count(f, 2) }) // The first lines count twice, because they usually state the topic.
	words(text[start+len(top):], once)
	if len(x.present) == 0 {
		return
	}
	words(name, once)
	for _, id := range x.present {
		w := &x.vocabulary[id]
		x.terms = append(x.terms, term{id, w.count})
		w.docFreq++
		w.count = 0
	}
	x.present = x.present[:0]
	x.ends = append(x.ends, len(x.terms))
	x.passages = append(x.passages, Passage{name, line, top})
}

// count records occurrences of a word in the passage being added.
func (x *Index) count(f feature, n int32) {
	id, ok := x.ids[f]
	if !ok {
		id = wordID(len(x.vocabulary))
		x.ids[f] = id
		x.vocabulary = append(x.vocabulary, wordStats{})
	}
	if x.vocabulary[id].count == 0 {
		x.present = append(x.present, id)
	}
	x.vocabulary[id].count += n
}

func head(text string) string {
	end := 0
	for range headLines {
		next := strings.IndexByte(text[end:], '\n')
		if next < 0 {
			end = len(text)
			break
		}
		end += next + 1
	}
	return strings.TrimRight(text[:end], " \t\r\n")
}
