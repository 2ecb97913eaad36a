package batch

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"os"
	"path/filepath"

	"idlemesh/mesh/atomicfile"
)

// An entry is the result of one request, and one line of a journal.
type entry struct {
	Line   int             `json:"line"` // number in the input
	OK     bool            `json:"ok"`
	Usage  Usage           `json:"usage"`
	Result json.RawMessage `json:"result"` // line of the output or error file
}

// A journal is the append-only file of a batch's results.
type journal struct {
	file     *os.File
	size     int64
	spans    map[int][2]int64 // offset and length of the entry of each line
	progress Progress
}

// openJournal reads a journal, and drops an entry that a crash has cut off. That entry was never billed.
func openJournal(path string) (*journal, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	j := &journal{file: f, spans: map[int][2]int64{}}
	for r := bufio.NewReader(f); err == nil; {
		var text []byte
		var e entry
		if text, err = r.ReadBytes('\n'); err == nil && json.Unmarshal(text, &e) == nil {
			j.count(e, len(text))
		} else if err == nil || err == io.EOF {
			err = cmp.Or(f.Truncate(j.size), f.Sync(), atomicfile.SyncDir(filepath.Dir(path)))
			break
		}
	}
	if err != nil {
		f.Close()
	}
	return j, err
}

func (j *journal) count(e entry, size int) {
	j.spans[e.Line], j.size = [2]int64{j.size, int64(size)}, j.size+int64(size)
	p, u := &j.progress, e.Usage
	if e.OK {
		p.Completed++
	} else {
		p.Failed++
	}
	p.Usage = Usage{
		p.Input + u.Input, p.Cached + u.Cached, p.Output + u.Output, p.Reasoning + u.Reasoning,
		p.Cost + u.Cost, p.OnDemand + u.OnDemand,
	}
}

// append makes entries durable with one flush. After an error, the journal must be opened again.
func (j *journal) append(entries []entry) error {
	for _, e := range entries {
		text, err := json.Marshal(e)
		if err == nil {
			_, err = j.file.WriteAt(append(text, '\n'), j.size)
		}
		if err != nil {
			return err
		}
		j.count(e, len(text)+1)
	}
	return j.file.Sync()
}

// read returns the entry of a line, if it has one.
func (j *journal) read(line int) (e entry, found bool, err error) {
	span, found := j.spans[line]
	if found {
		err = json.NewDecoder(io.NewSectionReader(j.file, span[0], span[1])).Decode(&e)
	}
	return e, found, err
}
