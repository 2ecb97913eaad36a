package worker

import "idlemesh/sandbox/frame"

// WritePage implements engine.SpillStore.
func (r *remote) WritePage(slot uint32, data []byte) error {
	return r.send(frame.TypeSpill, frame.Spill{Slot: slot, Bytes: data})
}

// ReadPage implements engine.SpillStore. The agent handles a run's frames in order, so it has stored all earlier pages.
// Nothing is read ahead, because pages change.
func (r *remote) ReadPage(slot uint32, data []byte) error {
	await := r.sendRead(frame.Read{Spilled: true, Offset: int64(slot) * frame.Page, N: uint32(len(data))})
	return r.fill(data, await())
}
