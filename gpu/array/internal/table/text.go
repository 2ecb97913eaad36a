package table

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

const bufferSize = 64 << 10

var errNotText = errors.New("this is neither a .npy file, a .npz archive nor text in UTF-8 or UTF-16; unpack it if " +
	"it is compressed, or write it with numpy.save or as CSV")

// openText returns a file's text as UTF-8 without a byte order mark, with a line feed at the end of each line. Bytes
// that are not UTF-8 pass unchanged, because they can only be part of a name.
func openText(file *io.SectionReader) io.Reader {
	raw := bufio.NewReaderSize(io.NewSectionReader(file, 0, file.Size()), bufferSize)
	var text io.Reader = raw
	prefix, _ := raw.Peek(3)
	mark := 0
	switch {
	case bytes.HasPrefix(prefix, []byte("\xef\xbb\xbf")):
		mark = 3
	case bytes.HasPrefix(prefix, []byte("\xff\xfe")):
		mark = 2
		text = &utf16Reader{from: raw, order: binary.LittleEndian}
	case bytes.HasPrefix(prefix, []byte("\xfe\xff")):
		mark = 2
		text = &utf16Reader{from: raw, order: binary.BigEndian}
	}
	_, _ = raw.Discard(mark) // The bytes are in the buffer.
	return &lineFeedReader{from: text}
}

// A utf16Reader converts UTF-16 to UTF-8.
type utf16Reader struct {
	from    io.Reader
	order   binary.ByteOrder
	unit    [2]byte
	decoded bytes.Buffer
}

func (r *utf16Reader) Read(data []byte) (int, error) {
	for r.decoded.Len() < len(data) {
		char, err := r.readUnit()
		if err == io.EOF {
			break
		}
		if err == nil && utf16.IsSurrogate(char) {
			var second rune
			second, err = r.readUnit()
			char = utf16.DecodeRune(char, second)
			if char == utf8.RuneError {
				return 0, errNotText
			}
		}
		if err != nil {
			return 0, err
		}
		r.decoded.WriteRune(char)
	}
	return r.decoded.Read(data)
}

func (r *utf16Reader) readUnit() (rune, error) {
	_, err := io.ReadFull(r.from, r.unit[:])
	if err == io.ErrUnexpectedEOF {
		err = errNotText
	}
	return rune(r.order.Uint16(r.unit[:])), err
}

// A lineFeedReader replaces CR and CRLF with LF, and fails at a zero byte, which no text has.
type lineFeedReader struct {
	from    io.Reader
	afterCR bool
}

func (r *lineFeedReader) Read(data []byte) (int, error) {
	n, err := r.from.Read(data)
	kept := data[:0]
	if !r.afterCR {
		kept = data[:ordinaryLen(data[:n])]
	}
	for _, char := range data[len(kept):n] {
		switch {
		case char == 0:
			return 0, errNotText
		case char == '\r':
			kept = append(kept, '\n')
		case char != '\n' || !r.afterCR:
			kept = append(kept, char)
		}
		r.afterCR = char == '\r'
	}
	return len(kept), err
}

// ordinaryLen returns the length of a prefix that has neither a zero byte nor a CR. It tests eight bytes at a time.
func ordinaryLen(data []byte) (n int) {
	const ones, highBits = 0x0101_0101_0101_0101, 0x8080_8080_8080_8080
	for ; n+8 <= len(data); n += 8 {
		word := binary.LittleEndian.Uint64(data[n:])
		withoutCR := word ^ '\r'*ones
		if ((word-ones)&^word|(withoutCR-ones)&^withoutCR)&highBits != 0 {
			break
		}
	}
	return n
}
