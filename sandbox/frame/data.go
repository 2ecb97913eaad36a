package frame

// spareBodies is the number of frame bodies that a Conn keeps for reuse, which is enough for a full window.
const spareBodies = Window/Chunk + 1

// DecodeData decodes a Data frame without leaving garbage, which would otherwise grow as large as a model on the heap
// while that model is loaded. The result's bytes are appended to buf, and the frame's body is invalid afterwards.
func (c *Conn) DecodeData(f Frame, buf []byte) (Data, error) {
	d := struct {
		ID    uint32   `cbor:"1,keyasint"`
		Bytes appender `cbor:"2,keyasint"`
		Err   string   `cbor:"3,keyasint"`
	}{Bytes: appender{buf}}
	err := f.Into(&d)
	c.recycle(f.Body)
	return Data{ID: d.ID, Bytes: d.Bytes.b, Err: d.Err}, err
}

// DecodeWrite is like DecodeData for a Write frame.
func (c *Conn) DecodeWrite(f Frame, buf []byte) (Write, error) {
	w := struct {
		Name  string   `cbor:"1,keyasint"`
		Bytes appender `cbor:"2,keyasint"`
		End   bool     `cbor:"3,keyasint"`
	}{Bytes: appender{buf}}
	err := f.Into(&w)
	c.recycle(f.Body)
	return Write{Name: w.Name, Bytes: w.Bytes.b, End: w.End}, err
}

// isReusable reports whether bodies of n bytes take a whole buffer of maxFirstRead bytes. Smaller ones would pin too
// much memory for their share of the window.
func isReusable(n int) bool { return maxFirstRead/2 < n && n <= maxFirstRead }

// newBody returns the buffer for the first read of a body of n bytes.
func (c *Conn) newBody(n int) []byte {
	if !isReusable(n) {
		return make([]byte, min(n, maxFirstRead))
	}
	select {
	case b := <-c.spare:
		return b[:n]
	default:
		return make([]byte, n, maxFirstRead)
	}
}

func (c *Conn) recycle(body []byte) {
	if cap(body) == maxFirstRead {
		select {
		case c.spare <- body:
		default:
		}
	}
}

type appender struct{ b []byte }

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (a *appender) UnmarshalBinary(b []byte) error {
	a.b = append(a.b, b...)
	return nil
}
