package term

import (
	"fmt"
	"time"

	"idlemesh/gpu/model/onnx/message"
)

// ProgressRecords returns a function like Screen.Moved that prints records for a program, a few in each second.
func (t Terminal) ProgressRecords() func(phase string, done, total int64) {
	const interval = 250 * time.Millisecond
	var (
		printedPhase string
		printedAt    time.Time
	)
	return func(phase string, done, total int64) {
		if phase != printedPhase || time.Since(printedAt) >= interval {
			printedPhase, printedAt = phase, time.Now()
			fmt.Fprint(t.Err, message.Record{Code: message.Progress, Text: fmt.Sprintf("%s %d %d", phase, done, total)})
		}
	}
}
