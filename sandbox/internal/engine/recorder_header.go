package engine

import (
	"bytes"
	"maps"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// header returns the header of this run's transcript, which identifies the module, the Spec and the devices.
func (t *recorder) header(module [32]byte) (h transcript.Header, err error) {
	h = transcript.Header{Ran: t.r.eng.cfg.Ran, Module: module}
	if h.Spec, err = canonical.Marshal(recordedSpec(t.r.spec)); err == nil {
		told := t.r.gpu.info
		told.Speed = 0 // Omit the device speed, because guests cannot see it and so it cannot affect a replay.
		h.Device, err = canonical.Marshal(told)
	}
	if err == nil {
		h.More, err = t.r.gpu.encodeMore()
	}
	return h, err
}

// recordedSpec returns the part of a Spec that a transcript's header holds. A release that does not know one of its
// fields reports that the replay diverged. A field may therefore be added only if the guest can observe it, and only if
// it stays zero for every job that an earlier client can submit.
func recordedSpec(s sandbox.Spec) sandbox.Spec {
	return sandbox.Spec{
		Module:    s.Module,
		Inputs:    s.Inputs,
		Args:      s.Args,
		Env:       s.Env,
		Limits:    s.Limits,
		Seed:      s.Seed,
		Time:      s.Time,
		FLOPS:     s.FLOPS,
		Bandwidth: s.Bandwidth,
		Record:    true,
		Secrets:   redactSecrets(s.Secrets),
		Devices:   s.Devices,
		Kernels:   s.Kernels,
	}
}

// matchesRecordedSpec reports whether the Spec in a transcript's header is that of this run. An earlier release also
// recorded SaveLast and DeviceRequests, which cannot affect a replay, so any value of them matches.
func matchesRecordedSpec(encoded []byte, run sandbox.Spec) bool {
	var recorded sandbox.Spec
	if err := cbor.Unmarshal(encoded, &recorded); err != nil {
		return false
	}
	own := recordedSpec(run)
	own.SaveLast = recorded.SaveLast
	own.DeviceRequests = recorded.DeviceRequests
	want, err := canonical.Marshal(own)
	return err == nil && bytes.Equal(encoded, want)
}

// redactSecrets returns a copy of secrets with the names but without the values.
func redactSecrets(secrets map[string][]byte) map[string][]byte {
	out := maps.Clone(secrets)
	for name := range out {
		out[name] = nil
	}
	return out
}

var canonical = func() cbor.EncMode {
	m, err := cbor.CoreDetEncOptions().EncMode()
	if err != nil {
		panic(err)
	}
	return m
}()
