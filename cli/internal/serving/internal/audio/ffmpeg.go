package audio

import (
	"bufio"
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

// ffmpegStall is how long ffmpeg may take to deliver the next samples.
const ffmpegStall = time.Minute

func hasFFmpeg() bool {
	_, err := exec.LookPath("ffmpeg")
	return err == nil
}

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

var audioDecoderLine = regexp.MustCompile(`(?m)^ A\S{5} +(\w\S*)`)

// audioDecoders returns the list of ffmpeg's audio decoders. They are the only ones that an untrusted file may reach.
func audioDecoders() (string, error) {
	listing, err := exec.Command("ffmpeg", "-hide_banner", "-decoders").Output()
	if errors.Is(err, exec.ErrNotFound) {
		return "", errors.New("it needs ffmpeg; install that where meshctl runs, or convert the file to FLAC")
	} else if err != nil {
		return "", fmt.Errorf("ffmpeg cannot list its decoders: %w", err)
	}
	var names []string
	for _, match := range audioDecoderLine.FindAllSubmatch(listing, -1) {
		names = append(names, string(match[1]))
	}
	return strings.Join(names, ","), nil
}

// ffmpegCommand converts the first audio track of its standard input to the stream that an flvReader reads. An empty
// demuxer lets ffmpeg find the format. It can open only pipes, so that a playlist cannot make it read files or URLs.
func ffmpegCommand(demuxer, decoders string) *exec.Cmd {
	args := []string{"-nostdin", "-hide_banner", "-nostats", "-v", "level+info", "-max_alloc", strconv.Itoa(256 << 20),
		"-protocol_whitelist", "cache,pipe", "-codec_whitelist", decoders}
	if demuxer != "" {
		args = append(args, "-f", demuxer)
	}
	if demuxer == "mov" || demuxer == "" { // The index may be at the end, and the cache makes the pipe seekable.
		args = append(args, "-read_ahead_limit", "-1", "-i", "cache:pipe:0")
	} else {
		args = append(args, "-i", "pipe:0")
	}
	// Stereo stays stereo, because ffmpeg's own mix would lose channels that cancel each other.
	filter := fmt.Sprint("aformat=channel_layouts=mono|stereo:sample_rates=", flvRate)
	args = append(args, "-map", "0:a:0", "-map_metadata", "-1", "-af", filter, "-c:a", "pcm_s16le", "-f", "flv", "-")
	return exec.Command("ffmpeg", args...)
}

// openFFmpeg decodes the rest of a file in a child process.
func (r *Reader) openFFmpeg(in *bufio.Reader, demuxer string) (decoder, int, error) {
	decoders, err := audioDecoders()
	if err != nil {
		return nil, 0, err
	}
	cmd := ffmpegCommand(demuxer, decoders)
	var log ffmpegLog
	cmd.Stdin, cmd.Stderr = in, &log
	if demuxer == "mp3" {
		cmd.Stdin = &lowRateFrames{in: in, rate: nextRate(in)}
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, 0, err
	}
	r.child = cmd
	stream := &flvReader{in: bufio.NewReader(out)}
	return func(dst []float32) ([]float32, error) {
		stalled := time.AfterFunc(ffmpegStall, func() { _ = cmd.Process.Kill() }) // Wait then reports the signal.
		defer stalled.Stop()
		dst, err := stream.decode(dst)
		if err == nil {
			return dst, nil
		}
		r.child = nil
		if failure := cmd.Wait(); failure != nil || stream.position == 0 && log.firstError != "" {
			return dst, fmt.Errorf("ffmpeg: %s", cmp.Or(log.cause(), fmt.Sprint(failure)))
		}
		r.ignored = append(r.ignored, log.omissions()...)
		if stream.closedGap {
			r.ignored = append(r.ignored, fmt.Sprintf("gaps of more than %v in all; later times are too early", maxSilence))
		}
		if demuxer == "mp3" && !atEndOfMP3(in) {
			return dst, errNewRate
		}
		return dst, io.EOF
	}, flvRate, nil
}
