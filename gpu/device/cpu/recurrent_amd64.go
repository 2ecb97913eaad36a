package cpu

// updateStateSIMD does the work of updateState, and reports whether it could.
func (o *call) updateStateSIMD(state, delta, k, q []float32, decay float32) bool {
	update, columns := updateState16, 16
	if o.avx512 && len(k) == 128 {
		update, columns = updateState128, 128
	} else if len(k)%32 == 0 {
		update, columns = updateState32, 32
	}
	for j := 0; o.simd && j < len(k); j += columns {
		update(len(k), &state[j], &delta[j], &k[0], &q[0], decay)
	}
	return o.simd
}
