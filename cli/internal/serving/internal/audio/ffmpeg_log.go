package audio

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
)

// An ffmpegLog finds the audio tracks and the first error in ffmpeg's messages, each of which starts with its level.
type ffmpegLog struct {
	line       []byte // the start of the unfinished line
	tracks     int
	pastInput  bool // the description of the input has ended
	firstError string
}

var (
	logLine    = regexp.MustCompile(`^((?:\[[^]]* @ [^]]*\] )*)\[(\w+)\] (.*)`)
	audioTrack = regexp.MustCompile(`^ +Stream #0:\d+\S*: Audio: `)
	// These errors lose no audio. They come from a video track, from the cache, from the end of every Opus stream in
	// ffmpeg 8.0, and from timestamps that are uneven.
	harmless = regexp.MustCompile(`not on whitelist|\[cache @|Last message repeated|Error parsing Opus packet header|` +
		`(?i:non.monoton)`)
)

func (l *ffmpegLog) Write(p []byte) (int, error) {
	const maxLine = 1 << 10
	for part := range bytes.Lines(p) {
		l.line = append(l.line, part[:min(len(part), maxLine-len(l.line))]...)
		if part[len(part)-1] == '\n' {
			l.add(strings.TrimSpace(string(l.line)))
			l.line = l.line[:0]
		}
	}
	return len(p), nil
}

// add reads one line of ffmpeg's log. It keeps the first error that is not harmless, and counts the input's audio
// tracks.
func (l *ffmpegLog) add(line string) {
	match := logLine.FindStringSubmatch(line)
	if match == nil {
		return
	}
	switch level, text := match[2], match[3]; {
	case level == "error" || level == "fatal":
		if l.firstError == "" && !harmless.MatchString(line) {
			l.firstError = fmt.Sprintf("%.150s", text)
		}
	case strings.HasPrefix(text, "Stream mapping:") || strings.HasPrefix(text, "Output #"):
		l.pastInput = true
	case !l.pastInput && audioTrack.MatchString(text):
		l.tracks++
	}
}

// cause explains why ffmpeg has failed, or is empty.
func (l *ffmpegLog) cause() string {
	if strings.Contains(l.firstError, "matches no streams") {
		return "the file has no audio track"
	}
	return strings.TrimPrefix(strings.TrimPrefix(l.firstError, "cache:"), "pipe:0: ")
}

// omissions describes what is missing from the samples of a run that has succeeded.
func (l *ffmpegLog) omissions() (all []string) {
	const advice = "extract one with ffmpeg -i FILE -map 0:a:1 track.flac"
	if l.tracks == 2 {
		all = append(all, "audio track 2; "+advice)
	} else if l.tracks > 2 {
		all = append(all, fmt.Sprintf("audio tracks 2 to %d; %s", l.tracks, advice))
	}
	if l.firstError != "" {
		all = append(all, "damaged or missing audio; ffmpeg: "+l.cause())
	}
	return all
}
