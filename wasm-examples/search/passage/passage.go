// Package passage ranks passages of text by their similarity to a question.
//
// Passages are bags of words with BM25-style weights, reduced to fixed-size vectors by feature hashing. A device
// scores the vectors, and the best candidates are reranked on their exact terms. An Index is not safe for concurrent
// use.
package passage

import (
	"bytes"

	"idlemesh/gpu/model/lines"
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
	terms    []term    // terms of all passages, concatenated
	ends     []int     // end of each passage's terms
	docFreq  []int32   // document frequency of each feature
	counts   []int32   // term frequencies in the passage being added
	present  []feature // features with a non-zero count
	scales   []float32
}

// A term is a feature and its frequency in one passage.
type term struct {
	feature feature
	n       int32
}

// NewIndex returns an empty index.
func NewIndex() *Index {
	return &Index{docFreq: make([]int32, features), counts: make([]int32, features)}
}

// Len returns the number of passages.
func (x *Index) Len() int { return len(x.passages) }

// Add splits a file into passages and indexes them. It ignores binary files.
func (x *Index) Add(name string, text []byte) {
	text = lines.Plain(text)
	if bytes.IndexByte(text[:min(len(text), 8000)], 0) >= 0 {
		return
	}
	line := 1
	for len(text) > 0 {
		n, count := firstPassage(text)
		x.add(name, line, text[:n])
		text, line = text[n:], line+count
	}
}

// firstPassage returns the length of the first passage in bytes and lines. A passage ends before an unindented line
// that follows a blank line.
func firstPassage(text []byte) (n, lines int) {
	blank := false
	for n < len(text) && lines < maxLines {
		end := bytes.IndexByte(text[n:], '\n') + 1
		if end == 0 {
			end = len(text) - n
		}
		row := bytes.TrimSpace(text[n : n+end])
		if blank && lines >= minLines && len(row) > 0 && text[n] == row[0] {
			return n, lines
		}
		blank = len(row) == 0
		n, lines = n+end, lines+1
	}
	return n, lines
}

func (x *Index) add(name string, line int, text []byte) {
	start := len(text) - len(bytes.TrimLeft(text, " \t\r\n"))
	line += bytes.Count(text[:start], []byte("\n"))
	start = bytes.LastIndexByte(text[:start], '\n') + 1
	words(text, x.count)
	if len(x.present) == 0 {
		return
	}
	top := head(text[start:])
	words([]byte(top), x.count) // The first lines count twice, because they usually state the topic.
	words([]byte(name), x.count)
	for _, f := range x.present {
		x.terms = append(x.terms, term{f, x.counts[f]})
		x.docFreq[f]++
		x.counts[f] = 0
	}
	x.present = x.present[:0]
	x.ends = append(x.ends, len(x.terms))
	x.passages = append(x.passages, Passage{name, line, top})
}

// count records one occurrence of a feature in the passage being added.
func (x *Index) count(f feature) {
	if x.counts[f] == 0 {
		x.present = append(x.present, f)
	}
	x.counts[f]++
}

func head(text []byte) string {
	end := 0
	for range headLines {
		next := bytes.IndexByte(text[end:], '\n')
		if next < 0 {
			end = len(text)
			break
		}
		end += next + 1
	}
	return string(bytes.TrimRight(text[:end], " \t\r\n"))
}
