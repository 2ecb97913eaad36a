package term

import (
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"idlemesh/mesh/humanize"
)

// MaxBars is the largest number of tasks that get a progress bar each. Larger jobs share one bar.
const MaxBars = 16

// barSteps is the resolution of a progress bar.
const barSteps = 1000

// A Screen draws progress bars if stderr is a terminal, and nothing otherwise. It must be closed, and is not safe for
// concurrent use.
type Screen struct {
	T    Terminal
	all  *mpb.Progress
	bars map[string]*bar
	Off  bool // Off disables the bars. It is set if there is no terminal, or if module output is using the terminal.
}

type bar struct {
	*mpb.Bar
	mu   sync.Mutex
	text string
	rate rateWindow
}

// NewScreen returns a Screen that draws on t.Err.
func NewScreen(t Terminal) *Screen { return &Screen{T: t, bars: map[string]*bar{}, Off: !t.Live()} }

// Close removes all bars.
func (s *Screen) Close() {
	for _, b := range s.bars {
		b.Abort(true)
	}
	if s.all != nil {
		s.all.Wait()
	}
	s.all, s.bars = nil, map[string]*bar{}
}

// At updates the named bar, creating it if necessary. If total is zero, only the text is meaningful.
func (s *Screen) At(name string, done, total uint64, text string) {
	if s.Off {
		return
	}
	b := s.bars[name]
	if b == nil {
		b = s.add(name)
	}
	b.mu.Lock()
	b.text = text
	b.mu.Unlock()
	b.SetCurrent(int64(float64(min(done, total)) / float64(max(total, 1)) * barSteps))
}

func (s *Screen) add(name string) *bar {
	if s.all == nil {
		s.all = mpb.New(mpb.WithOutput(s.T.Err), mpb.WithWidth(24))
	}
	b := &bar{}
	style := mpb.BarStyle().Lbound(" ").Rbound(" ").Filler("█").Tip("█").Padding("░")
	// Add one step to the total so that the bar never completes by itself. The mpb library would remove a completed
	// bar from the screen.
	b.Bar = s.all.New(barSteps+1, style, mpb.BarRemoveOnComplete(),
		mpb.PrependDecorators(decor.Name(fmt.Sprintf("%-9s", name))),
		mpb.AppendDecorators(decor.Any(func(decor.Statistics) string {
			b.mu.Lock()
			defer b.mu.Unlock()
			return b.text
		})))
	s.bars[name] = b
	return b
}

// Moved updates the bar of a transfer, showing its rate and remaining time. A phase without counts shows its name.
func (s *Screen) Moved(name string, done, total int64) {
	if done == 0 && total == 0 {
		s.At(name, 0, 0, "")
		return
	}
	text := fmt.Sprintf("%s of %s", humanize.Size(uint64(done)), humanize.Size(uint64(total)))
	if b := s.bars[name]; b != nil {
		text += b.rate.text(time.Now(), done, total)
	}
	s.At(name, uint64(done), uint64(total), text)
}

// A rateWindow holds the last few seconds of a transfer's progress samples, oldest first. It stands in for
// mpb's EwmaETA, which rounds to whole nanoseconds per byte, and so shows 7s for the 10s of 7 GB at 700 MB/s.
type rateWindow []struct {
	at   time.Time
	done int64
}

func (p *rateWindow) text(now time.Time, done, total int64) string {
	const every, kept = 250 * time.Millisecond, 20
	if n := len(*p); n == 0 || now.Sub((*p)[n-1].at) >= every {
		*p = append((*p)[max(0, n-kept):], rateWindow{{now, done}}...)
	}
	first := (*p)[0]
	if len(*p) < 3 || done <= first.done || done >= total {
		return ""
	}
	rate := float64(done-first.done) / now.Sub(first.at).Seconds()
	return fmt.Sprintf(" · %s/s · %v left",
		humanize.Size(uint64(rate)), time.Duration(math.Ceil(float64(total-done)/rate))*time.Second)
}

// Done removes the named bar.
func (s *Screen) Done(name string) {
	if b := s.bars[name]; b != nil {
		b.Abort(true)
		b.Wait()
		delete(s.bars, name)
	}
}

// Say prints a line above the bars.
func (s *Screen) Say(label, text string) {
	if !s.T.Live() {
		return
	}
	t := s.T
	if s.all != nil {
		line := fmt.Sprintf("%s%s\n", t.faint(fmt.Sprintf("%-10s", label)), Clean(text))
		io.WriteString(s.all, line)
		return
	}
	t.State(label, text)
}

// Words returns a writer for module output that goes to w, as Foreign does. On a terminal, complete lines are printed
// above the bars, and a partial line turns the bars off permanently.
func (s *Screen) Words(w io.Writer) io.Writer {
	if !IsTerminal(w) {
		return w
	}
	return &controlFilter{w: screenWriter{s, w}}
}

type screenWriter struct {
	s *Screen
	w io.Writer
}

func (v screenWriter) Write(b []byte) (int, error) {
	if v.s.all == nil {
		return v.w.Write(b)
	}
	if len(b) > 0 && b[len(b)-1] == '\n' {
		return v.s.all.Write(b)
	}
	v.s.Close()
	v.s.Off = true
	return v.w.Write(b)
}
