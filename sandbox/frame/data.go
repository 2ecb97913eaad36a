package frame

// DecodeData decodes a Data frame without leaving garbage, which would otherwise grow as large as a model on the heap
// while that model is loaded. The result's bytes are appended to buf. Only the receiving goroutine may call it, and the
// frame is invalid afterwards.
func (c *Conn) DecodeData(f Frame, buf []byte) (Data, error) {
	d := struct {
		ID    uint32   `cbor:"1,keyasint"`
		Bytes appender `cbor:"2,keyasint"`
		Err   string   `cbor:"3,keyasint"`
	}{Bytes: appender{buf}}
	err := f.Into(&d)
	if cap(f.Body) > cap(c.spare) {
		c.spare = f.Body
	}
	return Data{ID: d.ID, Bytes: d.Bytes.b, Err: d.Err}, err
}

type appender struct{ b []byte }

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (a *appender) UnmarshalBinary(b []byte) error {
	a.b = append(a.b, b...)
	return nil
}
