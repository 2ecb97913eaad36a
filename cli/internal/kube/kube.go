// Package kube lets a provider share a machine with Kubernetes. The device is reclaimed when a pod is allocated to
// it, and the provider drains when the node is cordoned.
//
// The package makes one kind of call to the kubelet and one to the API server, using net/http, because the official
// client libraries would greatly enlarge meshctl. cli/dist/cluster tests it against those libraries. A Sensor is not
// safe for concurrent use.
package kube

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
)

const (
	requestTimeout = time.Second     // timeout for the kubelet and the API server
	kubeletGrace   = 2 * time.Second // how long tasks keep running while the kubelet is unreachable
	cordonEvery    = 5 * time.Second
)

// Config configures a Sensor.
type Config struct {
	Socket string          // path of the kubelet's pod-resources socket; empty disables the check
	Card   provider.Sensor // sensor of the GPU; may be nil
	UUID   string          // UUID of the GPU; if empty, any NVIDIA device counts as this one
	// Node is the Kubernetes node name, API is the API server's URL, and Account is the directory of the pod's
	// service account. If Node is empty, cordons are not detected.
	Node, API, Account string
	Log                *slog.Logger
}

// A Sensor adds Kubernetes state to the readings of a GPU sensor.
type Sensor struct {
	cfg                        Config
	kubelet, api               *http.Client
	allocated                  bool      // the device is allocated to a pod
	kubeletSeen, cordonChecked time.Time // last kubelet response, and last API server query
	cordoned                   bool
	apiDown                    bool
}

// Open returns a sensor. It makes no requests until the first Read.
func Open(c Config) (s *Sensor, err error) {
	c.Log = cmp.Or(c.Log, slog.Default())
	s = &Sensor{cfg: c, kubelet: kubeletClient(c.Socket)}
	if c.Node != "" {
		s.api, err = apiClient(c.Account)
	}
	return s, err
}

// Read implements provider.Sensor.
func (s *Sensor) Read(ours []int) (reading policy.SensorReading, err error) {
	reading = policy.SensorReading{
		Processes: policy.Unknown, Load: policy.Unknown, Celsius: policy.Unknown, Watts: policy.Unknown,
	}
	if s.cfg.Card != nil {
		reading, err = s.cfg.Card.Read(ours)
	}
	if s.cfg.Node != "" && s.isCordoned() {
		reading.Cordoned = "its Kubernetes node is cordoned"
	}
	if s.cfg.Socket != "" {
		reading.Taken = s.takenReason()
	}
	return reading, err
}

// takenReason returns why the device is unavailable, or "" if it is free. While the kubelet is unreachable, the
// device is treated as unavailable, because the provider could not tell if a pod were given the device.
func (s *Sensor) takenReason() string {
	pods, err := listPods(s.kubelet)
	if err == nil {
		s.allocated, s.kubeletSeen = isAllocated(pods, s.cfg.UUID), time.Now()
	}
	switch {
	case time.Since(s.kubeletSeen) > kubeletGrace:
		return fmt.Sprintf("the kubelet does not answer: %v", err)
	case s.allocated:
		return "a pod has the device" // omit the pod's name, because any peer can read this message
	}
	return ""
}

// isCordoned reports whether the node is cordoned. It keeps the last result while the API server is unreachable.
func (s *Sensor) isCordoned() bool {
	if time.Since(s.cordonChecked) >= cordonEvery {
		is, err := s.unschedulable()
		if err == nil {
			s.cordoned = is
		} else if !s.apiDown {
			s.cfg.Log.Warn("cannot check whether the Kubernetes node is cordoned", "err", err)
		}
		s.cordonChecked, s.apiDown = time.Now(), err != nil
	}
	return s.cordoned
}
