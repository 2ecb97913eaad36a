package llm

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
)

// again is Next for a single token after another one: its commands are the last token's but
// for positions. For a small model a guest would take longer to write them anew than the
// device to run them.
func (m *Model) again(token int32, how Choice) (int32, error) {
	if m.pos == m.rows {
		return 0, ErrFull
	}
	if token != m.wrote { // else it is where Sample left it
		if err := m.dev.Write(m.buf.ids, 0, binary.LittleEndian.AppendUint32(nil, uint32(token))); err != nil {
			return 0, err
		}
	}
	pos := uint32(m.pos)
	m.pos++
	for _, list := range m.single {
		moveTo(list, pos, how.at(m.pos))
		if _, err := m.dev.Submit(list); err != nil {
			return 0, err
		}
	}
	return m.chosen()
}

// remember keeps the commands of a single token, in lists that are short enough at the last position too.
func (m *Model) remember() {
	cmds := slices.Clone(m.cmds)
	moveTo(cmds, u(m.rows-1), [10]uint32{})
	m.single = lists(cmds)
}

func moveTo(cmds []kernel.Command, pos uint32, sampling [10]uint32) {
	for i := range cmds {
		switch c := &cmds[i]; c.Op {
		case kernel.RoPE, kernel.KVAppend:
			c.Params[0] = pos
		case kernel.Attention:
			c.Params[0], c.Params[1] = pos, pos+1
		case kernel.Sample:
			c.Params = sampling
		}
	}
}

// chosen reads the token that Sample wrote.
func (m *Model) chosen() (int32, error) {
	var id [4]byte
	err := m.dev.Read(m.buf.ids, 0, id[:])
	m.wrote = int32(binary.LittleEndian.Uint32(id[:]))
	return m.wrote, err
}

// Logits returns what the last token was chosen by.
func (m *Model) Logits() ([]float32, error) {
	p, v := make([]byte, 4*m.Vocab), make([]float32, m.Vocab)
	if err := m.dev.Read(m.buf.logits, 0, p); err != nil {
		return nil, err
	}
	_, err := binary.Decode(p, binary.LittleEndian, v)
	return v, err
}
