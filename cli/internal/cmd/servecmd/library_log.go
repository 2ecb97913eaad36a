package servecmd

import (
	"bytes"
	"io"
	"log"
)

// quietFLAC drops the request for sample files that the FLAC library writes to the standard logger, once for every
// frame at 24 kHz. It returns a function that undoes this.
func quietFLAC() (restore func()) {
	before := log.Writer()
	log.SetOutput(flacFilter{before})
	return func() { log.SetOutput(before) }
}

type flacFilter struct{ io.Writer }

func (f flacFilter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("The flac library test cases")) {
		return len(line), nil
	}
	return f.Writer.Write(line)
}
