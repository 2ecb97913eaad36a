package audio

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ffmpegCodecs lists the decoders that an untrusted file may reach.
const ffmpegCodecs = "aac,alac,amrnb,amrwb,flac,mp3float,opus,vorbis,pcm_s16le,pcm_s16be,pcm_s24le,pcm_f32le"

// ffmpegFormat returns the name and ffmpeg's demuxer of a format that this package cannot decode itself, given the
// first bytes of a file.
func ffmpegFormat(magic []byte) (name, demuxer string) {
	switch {
	case len(magic) < 8:
	case string(magic[4:8]) == "ftyp":
		return "M4A", "mov"
	case string(magic[:4]) == "\x1a\x45\xdf\xa3":
		return "WebM", "matroska"
	case string(magic[:4]) == "OggS":
		return "Ogg", "ogg"
	case magic[0] == 0xff && magic[1]&0xf6 == 0xf0:
		return "AAC", "aac"
	case magic[0] == 0xff && magic[1]&0xfe == 0xe2: // MPEG 2.5 has the rates below 16 kHz.
		return "MP3", "mp3"
	}
	return "", ""
}

// openFFmpeg decodes the rest of a file in a child process. Its demuxer is fixed and it can open only its standard
// input, so that a playlist in disguise cannot make it read other files or URLs.
func (r *Reader) openFFmpeg(in *bufio.Reader, demuxer string) (decoder, int, error) {
	input := []string{"-i", "pipe:0"}
	if demuxer == "mov" { // The index may be at the end, and the cache makes the pipe seekable.
		input = []string{"-read_ahead_limit", "-1", "-i", "cache:pipe:0"}
	}
	cmd := exec.Command("ffmpeg", "-nostdin", "-v", "error", "-max_alloc", strconv.Itoa(256<<20),
		"-protocol_whitelist", "cache,pipe", "-codec_whitelist", ffmpegCodecs, "-f", demuxer)
	cmd.Args = append(append(cmd.Args, input...),
		"-map", "0:a:0", "-ac", "1", "-ar", strconv.Itoa(r.rate), "-f", "s16le", "-")
	var log ffmpegLog
	cmd.Stdin, cmd.Stderr = in, &log
	if demuxer == "mp3" {
		cmd.Stdin = &lowRateFrames{in: in, rate: nextRate(in)}
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if errors.Is(err, exec.ErrNotFound) {
		return nil, 0, errors.New("it needs ffmpeg; install that where meshctl runs, or convert the file to FLAC")
	} else if err != nil {
		return nil, 0, err
	}
	r.child = cmd
	buffer := make([]byte, 8<<10)
	return func(dst []float32) ([]float32, error) {
		stalled := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() }) // Wait then reports the signal.
		defer stalled.Stop()
		n, err := io.ReadFull(out, buffer)
		if err != nil {
			r.child, err = nil, cmd.Wait()
			if err = cmp.Or(log.damage(), err, io.EOF); err == io.EOF && demuxer == "mp3" && !atEndOfMP3(in) {
				err = errNewRate
			}
		}
		return pcmFormat{channels: 1, width: 2, sample: signed}.mix(dst, buffer[:n&^1]), err
	}, r.rate, nil
}

// An ffmpegLog keeps the start of ffmpeg's error messages.
type ffmpegLog struct{ text bytes.Buffer }

func (l *ffmpegLog) Write(p []byte) (int, error) {
	l.text.Write(p[:min(len(p), 16<<10-l.text.Len())])
	return len(p), nil
}

var (
	logContext = regexp.MustCompile(`^(\[[^]]*\] )+`)
	// These messages come from a video track and from the cache.
	harmless = regexp.MustCompile(`not on whitelist|^\[cache @|Last message repeated`)
)

// damage returns the first message that means lost audio. After most of them, ffmpeg still exits with 0.
func (l *ffmpegLog) damage() error {
	for line := range strings.Lines(l.text.String()) {
		if !harmless.MatchString(line) {
			return fmt.Errorf("ffmpeg: %.200s", logContext.ReplaceAllString(strings.TrimSpace(line), ""))
		}
	}
	return nil
}
